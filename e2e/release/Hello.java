import dev.trilith.Trilith;

/** Puts and gets the key in the argument. */
class Hello {
    public static void main(String[] arguments) {
        var key = arguments[0];
        try (var db = Trilith.connect(System.getenv("TRILITH_ENDPOINT"))) {
            db.put(key, "hello " + key);
            System.out.println(db.get(key).orElseThrow().text());
        }
    }
}
