// Tests two web servers that share their sessions with Spring Session: see application.sh.

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import java.net.CookieManager;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.time.Instant;
import java.util.Objects;
import java.util.Set;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ApplicationContext;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

@EnableAutoConfiguration
@RestController
public class Sessions {
    // It only ends hangs.
    private static final Duration TIMEOUT = Duration.ofSeconds(60);
    private static final String PREFIX = "spring:session:sessions:";
    private static final HttpClient BROWSER =
            HttpClient.newBuilder().cookieHandler(new CookieManager()).build();

    @GetMapping("/visit")
    public String visit(HttpSession session) {
        int visits = Objects.requireNonNullElse((Integer) session.getAttribute("visits"), 0) + 1;
        session.setAttribute("visits", visits);
        return "visit " + visits;
    }

    @GetMapping("/id")
    public String id(HttpSession session) {
        return session.getId();
    }

    @GetMapping("/login")
    public String login(HttpServletRequest request) {
        return request.changeSessionId();
    }

    @GetMapping("/logout")
    public void logout(HttpSession session) {
        session.invalidate();
    }

    @GetMapping("/shorten")
    public void shorten(HttpSession session) {
        session.setMaxInactiveInterval(1);
    }

    public static void main(String[] arguments) {
        try {
            sessions(start(arguments[0]), start(arguments[1]));
        } catch (Exception error) {
            error.printStackTrace();
            // The threads of the servers would keep the process alive.
            System.exit(1);
        }
        System.exit(0);
    }

    private static void sessions(ApplicationContext left, ApplicationContext right) throws Exception {
        var redis = left.getBean(StringRedisTemplate.class);
        check("new session", get(left, "/visit"), "visit 1");
        check("session on the other server", get(right, "/visit"), "visit 2");
        String id = get(left, "/id");
        check("keys", redis.keys("*"), Set.of(PREFIX + id));
        check("the session has a TTL", redis.getExpire(PREFIX + id) > 0, true);

        String newId = get(right, "/login");
        check("the id has changed", newId.equals(id), false);
        check("keys after the login", redis.keys("*"), Set.of(PREFIX + newId));
        check("session with a new id", get(left, "/visit"), "visit 3");

        get(right, "/logout");
        check("keys after the logout", redis.keys("*"), Set.of());
        check("session after the logout", get(left, "/visit"), "visit 1");

        get(left, "/shorten");
        // A request would extend the session.
        Instant deadline = Instant.now().plus(TIMEOUT);
        while (!redis.keys("*").isEmpty() && Instant.now().isBefore(deadline)) {
            Thread.sleep(50);
        }
        check("keys after the expiry", redis.keys("*"), Set.of());
        check("session after the expiry", get(right, "/visit"), "visit 1");
    }

    private static ApplicationContext start(String url) {
        return SpringApplication.run(
                Sessions.class,
                "--spring.data.redis.url=" + url,
                "--server.address=127.0.0.1",
                "--server.port=0",
                "--spring.main.banner-mode=off",
                "--logging.level.root=warn");
    }

    private static String get(ApplicationContext server, String path) throws Exception {
        String port = server.getEnvironment().getProperty("local.server.port");
        var request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + path)).timeout(TIMEOUT);
        var response = BROWSER.send(request.build(), BodyHandlers.ofString());
        check("status of " + path, response.statusCode(), 200);
        return response.body();
    }

    private static void check(String description, Object actual, Object expected) {
        if (!Objects.equals(actual, expected)) {
            throw new IllegalStateException(description + ": " + actual + ", expected " + expected);
        }
    }
}
