import dev.trilith.BatchResult;
import dev.trilith.Changes;
import dev.trilith.Condition;
import dev.trilith.Item;
import dev.trilith.Operation;
import dev.trilith.PutOption;
import dev.trilith.Reply;
import dev.trilith.ScanOptions;
import dev.trilith.Trilith;
import dev.trilith.TrilithException;
import dev.trilith.Watch;
import dev.trilith.WatchOptions;
import dev.trilith.WriteResult;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;

/** Shows what the client can do. {@code java -ea} checks the results. */
public class Tour {
    public static void main(String[] arguments) {
        // [connect]
        // The nodes in TRILITH_ENDPOINT, or 127.0.0.1:7400. The client has the keys of the table "default".
        Trilith db = Trilith.connect();

        // [values]
        db.put("tour/greeting", "hello", PutOption.ttl(Duration.ofMinutes(1)));
        Item greeting = db.get("tour/greeting").orElseThrow();
        assert greeting.text().equals("hello");
        assert db.get("tour/nothing").isEmpty();

        // [condition]
        db.put("tour/stock", "5", Condition.absent());
        Item stock = db.get("tour/stock").orElseThrow();
        WriteResult sale = db.put("tour/stock", "4", Condition.version(stock.version()));
        assert sale.applied() : "another client has changed the item in the meantime";

        // [counter]
        long visits = db.add("tour/visits", 1).number();
        assert visits > 0;

        // [batch]
        BatchResult batch = db.batch(List.of(
                Operation.put("tour/a", "1"), Operation.put("tour/b", "2"), Operation.get("tour/a")));
        assert batch.results().get(2).item().isPresent();

        // [scan]
        try (Stream<Item> items = db.scan(new ScanOptions().prefix("tour/"))) {
            assert items.anyMatch(item -> item.keyText().equals("tour/stock"));
        }

        // [watch]
        try (Watch watch = db.watch(new WatchOptions().prefix("tour/"))) {
            db.put("tour/greeting", "bye");
            Changes changes = watch.next();
            while (changes.events().isEmpty()) {
                changes = watch.next(); // A response without events only reports the position.
            }
            assert changes.events().get(0).keyText().equals("tour/greeting");
        }

        // [command]
        db.command("RPUSH", "tour/jobs", "resize");
        Reply job = db.command("LPOP", "tour/jobs");
        assert job.text().equals("resize");

        // [unknown]
        try {
            db.put("tour/order", "paid");
        } catch (TrilithException.OutcomeUnknown e) {
            // No node responded in time. The write may have been applied, or may still be.
            System.out.println("paid: " + db.exists("tour/order"));
        }
        // [end]
        db.close();
    }
}
