import dev.trilith.Changes;
import dev.trilith.Condition;
import dev.trilith.Election;
import dev.trilith.Item;
import dev.trilith.Lock;
import dev.trilith.Operation;
import dev.trilith.OperationResult;
import dev.trilith.PutOption;
import dev.trilith.Reply;
import dev.trilith.ScanOptions;
import dev.trilith.Trilith;
import dev.trilith.TrilithException;
import dev.trilith.Txn;
import dev.trilith.TxnResult;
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

        // [json]
        // The client takes and returns JSON as text. With Jackson: mapper.writeValueAsString(user).
        db.putJson("tour/user", "{\"name\":\"Ann\",\"age\":31}");
        String user = db.get("tour/user").orElseThrow().json();
        assert user.contains("\"age\":31");

        // [condition]
        db.put("tour/stock", "5", Condition.absent());
        Item stock = db.get("tour/stock").orElseThrow();
        WriteResult sale = db.put("tour/stock", "4", Condition.version(stock.version()));
        assert sale.applied() : "another client has changed the item in the meantime";

        // [counter]
        long visits = db.add("tour/visits", 1).number();
        assert visits > 0;

        // [batch]
        List<OperationResult> results = db.batch(List.of(
                Operation.put("tour/a", "1"), Operation.put("tour/b", "2"), Operation.get("tour/a")));
        assert results.get(2).item().isPresent();

        // [txn]
        db.put("tour/{bank}/a", "100");
        TxnResult transfer = db.txn(new Txn()
                .whenMatches("tour/{bank}/a", "$ >= 10")
                .then(Operation.add("tour/{bank}/a", -10), Operation.add("tour/{bank}/b", 10)));
        assert transfer.succeeded() && transfer.results().get(0).add().number() == 90;

        // [scan]
        try (Stream<Item> items = db.scan(new ScanOptions().prefix("tour/"))) {
            assert items.anyMatch(item -> item.keyText().equals("tour/stock"));
        }
        long deleted = db.deletePrefix("tour/{bank}/");
        assert deleted == 2;

        // [watch]
        try (Watch watch = db.watch(new WatchOptions().prefix("tour/"))) {
            db.put("tour/greeting", "bye");
            Changes changes = watch.next();
            while (changes.events().isEmpty()) {
                changes = watch.next(); // A response without events only reports the position.
            }
            assert changes.events().get(0).keyText().equals("tour/greeting");
        }

        // [lock]
        try (Lock lock = db.lock("tour/{report}/lock")) {
            // The write is applied only if this client still holds the lock.
            Txn publish = new Txn().when(lock.guard()).then(Operation.put("tour/{report}/result", "done"));
            TxnResult published = db.txn(publish);
            assert published.succeeded();
        }

        // [election]
        Election election = db.election("tour/leader");
        try (Lock leadership = election.campaign("server-1")) {
            // A leader works until leadership.lost() completes, or until it resigns.
            assert leadership.isHeld() && election.leader().orElseThrow().text().equals("server-1");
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
