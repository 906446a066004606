package dev.trilith;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.function.Consumer;

/**
 * The options of a client. They are immutable: each method returns a copy with one change. The defaults
 * suit a service in the same network as the cluster.
 */
public final class Options implements Cloneable {
    Duration deadline = Duration.ofSeconds(10);
    Duration attemptTimeout = Duration.ofSeconds(3);
    Duration connectTimeout = Duration.ofSeconds(1);
    boolean useMap = true;
    Credentials credentials;
    Path ca;
    Path certificate;
    Path privateKey;

    /** The default options: an anonymous client without TLS. */
    public Options() {}

    /**
     * Connects as the user whose {@code KVUser} Secret is mounted to this folder. Without a {@code ca.crt}
     * the cluster has no certificates and is open, and the client is anonymous. A folder without
     * {@code username} or {@code password} is an {@link TrilithException.InvalidArgument}.
     */
    public static Options fromUserFolder(Path folder) {
        Path ca = folder.resolve("ca.crt");
        try {
            String name = Files.readString(folder.resolve("username")).stripTrailing();
            Path password = folder.resolve("password");
            // A wrong folder must not lead to an anonymous client.
            Files.readString(password);
            return Files.exists(ca) ? new Options().tls(ca).user(name, password) : new Options();
        } catch (IOException e) {
            throw new TrilithException.InvalidArgument("cannot read the user folder: " + e);
        }
    }

    /** As {@link #fromUserFolder} if {@code TRILITH_USER_FOLDER} is set, otherwise the default options. */
    public static Options fromEnvironment() {
        String folder = System.getenv("TRILITH_USER_FOLDER");
        return folder == null || folder.isEmpty() ? new Options() : fromUserFolder(Path.of(folder));
    }

    /** The deadline of a call, including all its attempts. Default: 10 seconds. */
    public Options deadline(Duration deadline) {
        return with(options -> options.deadline = deadline);
    }

    /** The timeout of one attempt. After it another node is tried. Default: 3 seconds. */
    public Options attemptTimeout(Duration timeout) {
        return with(options -> options.attemptTimeout = timeout);
    }

    /** The timeout for opening a connection. Default: 1 second. */
    public Options connectTimeout(Duration timeout) {
        return with(options -> options.connectTimeout = timeout);
    }

    /**
     * Whether to send requests directly to the leaders of their keys. Disable it where the nodes' own
     * addresses cannot be reached, as through a load balancer or a forwarded port. Default: true.
     */
    public Options useMap(boolean useMap) {
        return with(options -> options.useMap = useMap);
    }

    /**
     * Authenticates with a secret. It is sent to other machines only over TLS, so without {@link #tls} the
     * client uses only the given endpoints, which must be on this machine.
     */
    public Options user(String name, String secret) {
        return with(options -> options.credentials = Credentials.of(name, secret));
    }

    /**
     * Authenticates with the secret in a file, such as one of a Kubernetes Secret or the token of a
     * ServiceAccount. The client uses a changed secret within seconds.
     */
    public Options user(String name, Path secretFile) {
        return with(options -> options.credentials = Credentials.fromFile(name, secretFile));
    }

    /** Encrypts connections, and verifies the nodes by the certificate authorities in this PEM file. */
    public Options tls(Path ca) {
        return tls(ca, null, null);
    }

    /** As {@link #tls(Path)}, and authenticates with a certificate instead of a secret. */
    public Options tls(Path ca, Path certificate, Path privateKey) {
        return with(options -> {
            options.ca = ca;
            options.certificate = certificate;
            options.privateKey = privateKey;
        });
    }

    /** Whether other machines must not be called, because they would get the secret without TLS. */
    boolean isLocalOnly() {
        return credentials != null && ca == null;
    }

    private Options with(Consumer<Options> change) {
        try {
            Options copy = (Options) clone();
            change.accept(copy);
            return copy;
        } catch (CloneNotSupportedException e) {
            throw new AssertionError(e);
        }
    }
}
