import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import dev.trilith.GetOption;
import dev.trilith.Item;
import dev.trilith.PutOption;
import dev.trilith.Trilith;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Optional;
import java.util.UUID;

/**
 * A web server with its sessions in Trilith. Any number of servers share them, and a restart ends none.
 * Open http://localhost:8080/?user=ann to log in, and http://localhost:8080 to see who you are.
 */
public class SessionStore {
    // [example]
    private static final Duration LIFETIME = Duration.ofMinutes(30);

    private final Trilith db = Trilith.connect();

    /** Starts a session, and returns its id. */
    String start(String user) {
        String id = UUID.randomUUID().toString();
        db.put("session/" + id, user, PutOption.ttl(LIFETIME));
        return id;
    }

    /** The user of a session. Each use extends the session. */
    Optional<String> user(String id) {
        return db.get("session/" + id, GetOption.touch(LIFETIME)).map(Item::text);
    }

    // [server]
    private void respond(HttpExchange exchange) throws IOException {
        String query = exchange.getRequestURI().getQuery();
        String cookie = exchange.getRequestHeaders().getFirst("Cookie");
        String text = "You are not logged in.\n";
        if (query != null && query.startsWith("user=")) {
            exchange.getResponseHeaders().set("Set-Cookie", "id=" + start(query.substring(5)) + "; HttpOnly");
            text = "Welcome!\n";
        } else if (cookie != null && cookie.startsWith("id=")) {
            text = user(cookie.substring(3)).map(user -> "You are " + user + ".\n").orElse(text);
        }
        byte[] body = text.getBytes(StandardCharsets.UTF_8);
        exchange.sendResponseHeaders(200, body.length);
        exchange.getResponseBody().write(body);
        exchange.close();
    }

    public static void main(String[] arguments) throws IOException {
        int port = Integer.parseInt(System.getenv().getOrDefault("PORT", "8080"));
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
        server.createContext("/", new SessionStore()::respond);
        server.start();
    }
}
