// Prints the value of the key `k`, with TLS and a user: Secure PORT CA USER SECRET

import java.io.File;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.SslOptions;

public final class Secure {
    public static void main(String[] arguments) throws Exception {
        KeyStore authorities = KeyStore.getInstance(KeyStore.getDefaultType());
        authorities.load(null, null);
        try (var file = new FileInputStream(arguments[1])) {
            authorities.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(file));
        }
        var store = File.createTempFile("authorities", ".p12");
        store.deleteOnExit();
        char[] password = "public".toCharArray();
        try (var file = new FileOutputStream(store)) {
            authorities.store(file, password);
        }

        var config = DefaultJedisClientConfig.builder()
                .sslOptions(SslOptions.builder().truststore(store, password).build())
                .user(arguments[2])
                .password(arguments[3])
                .timeoutMillis(30_000)
                .build();
        try (Jedis jedis = new Jedis(new HostAndPort("127.0.0.1", Integer.parseInt(arguments[0])), config)) {
            System.out.println(jedis.get("k"));
        }
    }
}
