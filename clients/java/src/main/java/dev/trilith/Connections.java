package dev.trilith;

import io.grpc.ChannelCredentials;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.TlsChannelCredentials;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import io.grpc.netty.shaded.io.netty.channel.ChannelOption;
import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** The connections to nodes. They are opened on first use, and replaced after a failure. */
final class Connections {
    /** The maximum size of a message: a batch of 16 MiB and its overhead. */
    private static final int MAX_MESSAGE_BYTES = 20 << 20;
    /** Errors contain a message of 1 KiB twice, and may contain a key. */
    private static final int MAX_METADATA_BYTES = 64 << 10;
    /** How long a node is avoided after it did not respond. The time doubles with each failure. */
    private static final Duration MIN_SUSPICION = Duration.ofSeconds(1);
    private static final Duration MAX_SUSPICION = Duration.ofSeconds(16);

    private final Options options;
    private final Map<String, ManagedChannel> channels = new ConcurrentHashMap<>();
    private final Map<String, Suspicion> suspicions = new ConcurrentHashMap<>();
    private final Map<String, Throttle> throttles = new ConcurrentHashMap<>();
    private volatile boolean isClosed;

    private record Suspicion(long nanos, long until) {
        boolean isOver(long now) {
            return now - until >= 0;
        }
    }

    Connections(Options options) {
        this.options = options;
    }

    /** The connection to a node. */
    ManagedChannel get(String address) {
        ManagedChannel channel = channels.get(address);
        return channel == null ? open(address) : channel;
    }

    /**
     * Stops using a connection that failed. The next call opens another one at once, instead of after the
     * backoff of gRPC. Through a load balancer, it may lead to another node.
     */
    void discard(String address, ManagedChannel channel) {
        channels.remove(address, channel);
        channel.shutdown();
    }

    /** Avoids a node for a while. Calls that fail together count as one failure. */
    void suspect(String address) {
        long now = System.nanoTime();
        suspicions.compute(address, (ignored, earlier) -> {
            long nanos = earlier == null ? MIN_SUSPICION.toNanos() : earlier.nanos;
            if (earlier != null && earlier.isOver(now)) {
                nanos = Math.min(2 * nanos, MAX_SUSPICION.toNanos());
            }
            return new Suspicion(nanos, now + nanos);
        });
    }

    /** Ends the avoidance of a node, because it has responded. */
    void trust(String address) {
        suspicions.remove(address);
    }

    boolean isSuspect(String address) {
        Suspicion suspicion = suspicions.get(address);
        return suspicion != null && !suspicion.isOver(System.nanoTime());
    }

    Throttle throttle(String address) {
        return throttles.computeIfAbsent(address, ignored -> new Throttle());
    }

    boolean isClosed() {
        return isClosed;
    }

    synchronized void close() {
        isClosed = true;
        channels.values().forEach(ManagedChannel::shutdownNow);
        channels.clear();
    }

    /** Checks the syntax of an address, and whether it may be used. */
    URI parse(String address) {
        String problem = "use HOST:PORT";
        try {
            URI uri = new URI("//" + address);
            if (uri.getHost() != null && uri.getPort() > 0) {
                if (!options.isLocalOnly() || isOnThisMachine(uri.getHost())) {
                    return uri;
                }
                problem = "a secret is sent to other machines only over TLS";
            }
        } catch (URISyntaxException e) {
            // The message below names the address.
        }
        throw new TrilithException.InvalidArgument("invalid endpoint \"" + address + "\": " + problem);
    }

    private synchronized ManagedChannel open(String address) {
        if (isClosed) {
            throw new IllegalStateException("the client is closed");
        }
        return channels.computeIfAbsent(address, this::newChannel);
    }

    private ManagedChannel newChannel(String address) {
        URI uri = parse(address);
        int connectTimeout = Math.toIntExact(options.connectTimeout.toMillis());
        return NettyChannelBuilder.forAddress(uri.getHost(), uri.getPort(), channelCredentials())
                .withOption(ChannelOption.CONNECT_TIMEOUT_MILLIS, connectTimeout)
                .maxInboundMessageSize(MAX_MESSAGE_BYTES)
                .maxInboundMetadataSize(MAX_METADATA_BYTES)
                // Only RetryPolicy knows which writes can be repeated.
                .disableRetry()
                .disableServiceConfigLookUp()
                // Nodes are in the same network. A proxy for web sites does not know them.
                .proxyDetector(target -> null)
                // Responses only complete futures. Code of the application runs elsewhere.
                .directExecutor()
                .build();
    }

    /** Reads the files again for each channel, so that they can be replaced while the client runs. */
    private ChannelCredentials channelCredentials() {
        if (options.ca == null) {
            return InsecureChannelCredentials.create();
        }
        try {
            var tls = TlsChannelCredentials.newBuilder().trustManager(options.ca.toFile());
            if (options.certificate != null) {
                tls.keyManager(options.certificate.toFile(), options.privateKey.toFile());
            }
            return tls.build();
        } catch (IOException e) {
            throw new TrilithException.InvalidArgument("cannot read the certificates: " + e.getMessage());
        }
    }

    private static boolean isOnThisMachine(String host) {
        return host.equals("localhost") || host.equals("[::1]") || host.matches("127(\\.\\d{1,3}){3}");
    }
}
