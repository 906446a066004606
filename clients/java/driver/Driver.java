package dev.trilith;

import static dev.trilith.DriverArguments.*;
import static dev.trilith.DriverResults.*;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonNull;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import com.google.gson.JsonPrimitive;
import dev.trilith.RetryPolicy.Effect;
import dev.trilith.RetryPolicy.Failure;
import dev.trilith.RetryPolicy.FailureKind;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Stream;

/**
 * Runs calls that it reads from standard input, as the drivers of all clients do: see
 * {@code clients/contract/README.md}. It is in the package of the client, because it also tests decisions
 * that an application does not see.
 */
final class Driver {
    private final Trilith db;
    private final PrintStream output = new PrintStream(System.out, true, StandardCharsets.UTF_8);
    private final Map<String, Handle> handles = new ConcurrentHashMap<>();

    /** A lock, and whether the API with futures has acquired it. */
    private record Handle(Lock lock, boolean isAsync) {}

    /** One call, and the API that runs it. */
    private record Call(JsonObject fields, Trilith db, Table table, boolean isAsync) {
        <T> T read(Function<Table, T> blocking, Function<AsyncTable, CompletableFuture<T>> async) {
            return isAsync ? Table.read(async.apply(table.async())) : blocking.apply(table);
        }

        <T> T write(Function<Table, T> blocking, Function<AsyncTable, CompletableFuture<T>> async) {
            return isAsync ? Table.write(async.apply(table.async())) : blocking.apply(table);
        }

        JsonElement change(Consumer<Table> blocking, Function<AsyncTable, CompletableFuture<?>> async) {
            if (isAsync) {
                Table.write(async.apply(table.async()));
            } else {
                blocking.accept(table);
            }
            return JsonNull.INSTANCE;
        }
    }

    private Driver(Trilith db) {
        this.db = db;
    }

    public static void main(String[] arguments) throws IOException, InterruptedException {
        Options options = Options.fromEnvironment();
        String deadline = System.getenv("TRILITH_DRIVER_DEADLINE_MS");
        if (deadline != null) {
            options = options.deadline(Duration.ofMillis(Long.parseLong(deadline)));
        }
        String attemptTimeout = System.getenv("TRILITH_DRIVER_ATTEMPT_MS");
        if (attemptTimeout != null) {
            options = options.attemptTimeout(Duration.ofMillis(Long.parseLong(attemptTimeout)));
        }
        try (Trilith db = Trilith.connect(options, arguments[0].split(","))) {
            new Driver(db).run(new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8)));
        }
    }

    /** Runs each line at once, in a thread of its own. */
    private void run(BufferedReader lines) throws IOException, InterruptedException {
        var threads = Executors.newCachedThreadPool();
        ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            JsonObject call = JsonParser.parseString(line).getAsJsonObject();
            threads.execute(() -> answerOrCancel(call, timer));
        }
        threads.shutdown();
        threads.awaitTermination(1, TimeUnit.HOURS);
        timer.shutdownNow();
    }

    /** Runs a call. To cancel it, its thread is interrupted. */
    private void answerOrCancel(JsonObject call, ScheduledExecutorService timer) {
        if (!call.has("cancel_after_ms")) {
            answer(call);
            return;
        }
        long time = call.get("cancel_after_ms").getAsLong();
        var cancellation = timer.schedule(Thread.currentThread()::interrupt, time, TimeUnit.MILLISECONDS);
        answer(call);
        cancellation.cancel(false);
    }

    private void answer(JsonObject call) {
        var answer = new JsonObject();
        answer.add("id", call.get("id"));
        try {
            answer.add("ok", result(withApi(call)));
        } catch (CancellationException e) {
            addError(answer, "Cancelled", e);
        } catch (UnsupportedOperationException e) {
            addError(answer, "Unsupported", e);
        } catch (TrilithException.Command e) {
            addError(answer, "Command", e);
            answer.addProperty("code", e.code());
        } catch (TrilithException e) {
            addError(answer, e.getClass().getSimpleName(), e);
        } catch (RuntimeException e) {
            e.printStackTrace();
            addError(answer, "Bug", e);
        }
        output.println(answer);
    }

    private Call withApi(JsonObject call) {
        Trilith client = call.has("deadline_ms") ? db.withDeadline(millis(call, "deadline_ms")) : db;
        Table table = call.has("table") ? client.table(text(call, "table")) : client;
        boolean isAsync = call.has("async") ? isSet(call, "async") : call.get("id").getAsLong() % 2 == 1;
        return new Call(call, client, table, isAsync);
    }

    private JsonElement result(Call api) {
        JsonObject call = api.fields;
        byte[] key = bytes(call, "key");
        String index = text(call, "index");
        String name = api.table.blocking.name;
        return switch (text(call, "op")) {
            case "get" -> {
                GetOption[] options = getOptions(call);
                Optional<Item> found = api.read(it -> it.get(key, options), it -> it.get(key, options));
                JsonElement json = item(found);
                if (found.isPresent() && isSet(call, "json")) {
                    json.getAsJsonObject().add("json", JsonParser.parseString(found.get().json()));
                }
                yield json;
            }
            case "put" -> write(put(api, key, putOptions(call)));
            case "delete" -> delete(api.write(
                    it -> it.delete(key, conditions(call)), it -> it.delete(key, conditions(call))));
            case "delete_prefix" -> {
                byte[] prefix = bytes(call, "prefix");
                long deleted = api.write(it -> it.deletePrefix(prefix), it -> it.deletePrefix(prefix));
                yield new JsonPrimitive(deleted);
            }
            case "exists" -> {
                boolean exists = api.read(it -> it.exists(key), it -> it.exists(key));
                yield new JsonPrimitive(exists);
            }
            case "add" -> {
                long by = call.get("by").getAsLong();
                PutOption[] options = putOptions(call);
                yield add(api.write(it -> it.add(key, by, options), it -> it.add(key, by, options)));
            }
            case "patch" -> write(api.write(
                    it -> it.patch(key, patch(call), conditions(call)),
                    it -> it.patch(key, patch(call), conditions(call))));
            case "batch" -> {
                List<Operation> operations = operations(call, "operations");
                List<OperationResult> batch = isSet(call, "atomic")
                        ? api.write(it -> it.batchAtomic(operations), it -> it.batchAtomic(operations))
                        : api.write(it -> it.batch(operations), it -> it.batch(operations));
                yield object("results", results(call.get("operations"), batch));
            }
            case "txn" -> {
                Txn txn = txn(call, handle -> handles.get(handle).lock);
                TxnResult result = api.write(it -> it.txn(txn), it -> it.txn(txn));
                JsonElement operations = call.get(result.succeeded() ? "then" : "else");
                yield object(
                        "succeeded", result.succeeded(), "results", results(operations, result.results()));
            }
            case "command" -> {
                List<JsonElement> words = call.getAsJsonArray("arguments").asList();
                String command = words.get(0).getAsString();
                Object[] arguments = words.stream().skip(1).map(DriverArguments::argument).toArray();
                yield reply(api.write(
                        it -> it.command(command, arguments), it -> it.command(command, arguments)));
            }
            case "scan" -> {
                ScanOptions options = scanOptions(call);
                yield isSet(call, "page")
                        ? page(api.read(it -> it.scanPage(options), it -> it.scanPage(options)))
                        : items(api.isAsync ? all(api.table.async().scan(options)) : api.table.scan(options));
            }
            case "query" -> query(api, index, queryOptions(call));
            case "count" -> {
                QueryOptions options = queryOptions(call);
                long count = api.read(it -> it.count(index, options), it -> it.count(index, options));
                yield new JsonPrimitive(count);
            }
            case "watch" -> watch(api, watchOptions(call));
            case "lock", "campaign" -> {
                Optional<Lock> lock = text(call, "op").equals("lock") ? lock(api, key) : campaign(api, key);
                lock.ifPresent(held -> handles.put(text(call, "handle"), new Handle(held, api.isAsync)));
                yield lock.isPresent() ? new JsonPrimitive(lock.get().token()) : JsonNull.INSTANCE;
            }
            case "held" -> new JsonPrimitive(handles.get(text(call, "handle")).lock.isHeld());
            case "lost" -> {
                Table.read(handles.get(text(call, "handle")).lock.lost());
                yield new JsonPrimitive(true);
            }
            case "release" -> {
                Handle handle = handles.get(text(call, "handle"));
                Lock lock = handle.lock;
                yield new JsonPrimitive(handle.isAsync ? Table.write(lock.releaseAsync()) : lock.release());
            }
            case "lock_scope" -> {
                try (Lock lock = lock(api, key).orElseThrow()) {
                    yield new JsonPrimitive(lock.token());
                }
            }
            case "leader" -> leader(api.read(
                    it -> it.election(key).leader(), it -> it.election(key).leaderAsync()));
            case "observe" -> observe(api, key);
            case "create_table" -> api.change(
                    it -> api.db.createTable(name, tableOptions(call)),
                    it -> api.db.createTableAsync(name, tableOptions(call)));
            case "list_tables" -> {
                List<String> names = api.read(it -> api.db.listTables(), it -> api.db.listTablesAsync());
                yield array(names.stream().map(JsonPrimitive::new));
            }
            case "delete_table" -> api.change(
                    it -> api.db.deleteTable(name), it -> api.db.deleteTableAsync(name));
            case "create_index" -> api.change(
                    it -> it.createIndex(index, text(call, "path"), indexOptions(call)),
                    it -> it.createIndex(index, text(call, "path"), indexOptions(call)));
            case "delete_index" -> api.change(it -> it.deleteIndex(index), it -> it.deleteIndex(index));
            case "slot" -> new JsonPrimitive(Trilith.slot(key));
            case "decide" -> new JsonPrimitive(decision(call));
            case "error" -> error(call.getAsJsonObject("status"));
            case "memory" -> new JsonPrimitive(threadsInClient());
            default -> throw new UnsupportedOperationException("unknown call: " + call);
        };
    }

    private static WriteResult put(Call api, byte[] key, PutOption[] options) {
        if (api.fields.has("json")) {
            String json = api.fields.get("json").toString();
            return api.write(it -> it.putJson(key, json, options), it -> it.putJson(key, json, options));
        }
        byte[] value = bytes(api.fields, "value");
        return api.write(it -> it.put(key, value, options), it -> it.put(key, value, options));
    }

    private static JsonElement query(Call api, String index, QueryOptions options) {
        if (isSet(api.fields, "page")) {
            return page(api.read(it -> it.queryPage(index, options), it -> it.queryPage(index, options)));
        }
        return items(
                api.isAsync ? all(api.table.async().query(index, options)) : api.table.query(index, options));
    }

    private static Stream<Item> all(Pages pages) {
        return Stream.generate(() -> Table.read(pages.next()))
                .takeWhile(page -> !page.isEmpty())
                .flatMap(List::stream);
    }

    private JsonElement watch(Call api, WatchOptions options) {
        int count = api.fields.get("events").getAsInt();
        var events = new JsonArray();
        byte[] token = new byte[0];
        try (Watch watch = api.read(it -> it.watch(options), it -> it.watch(options))) {
            output.println(object("id", api.fields.get("id"), "watching", true));
            while (events.size() < count) {
                Changes changes = api.isAsync ? Table.read(watch.nextAsync()) : watch.next();
                List<JsonElement> next = events(changes);
                // The token of a response is the position after all its events.
                if (events.size() + next.size() <= count && changes.token().length > 0) {
                    token = changes.token();
                }
                next.stream().limit(count - events.size()).forEach(events::add);
            }
        }
        return object("events", events, "token", json(token));
    }

    private static Optional<Lock> lock(Call api, byte[] key) {
        LockOption[] options = lockOptions(api.fields);
        if (!api.fields.has("wait_ms")) {
            return Optional.of(api.read(it -> it.lock(key, options), it -> it.lock(key, options)));
        }
        Duration wait = millis(api.fields, "wait_ms");
        return api.read(it -> it.tryLock(key, wait, options), it -> it.tryLock(key, wait, options));
    }

    private static Optional<Lock> campaign(Call api, byte[] key) {
        boolean isText = api.fields.get("value").isJsonPrimitive();
        String value = isText ? api.fields.remove("value").getAsString() : "";
        LockOption[] options = lockOptions(api.fields);
        if (!api.fields.has("wait_ms")) {
            return Optional.of(api.read(
                    it -> it.election(key).campaign(value, options),
                    it -> it.election(key).campaignAsync(value, options)));
        }
        Duration wait = millis(api.fields, "wait_ms");
        return api.read(
                it -> it.election(key).tryCampaign(value, wait, options),
                it -> it.election(key).tryCampaignAsync(value, wait, options));
    }

    private JsonElement observe(Call api, byte[] key) {
        var leaders = new JsonArray();
        try (LeaderWatch watch = api.table.election(key).observe()) {
            while (leaders.size() < api.fields.get("events").getAsInt()) {
                leaders.add(leader(api.isAsync ? Table.read(watch.nextAsync()) : watch.next()));
                if (leaders.size() == 1) {
                    output.println(object("id", api.fields.get("id"), "watching", true));
                }
            }
        }
        return leaders;
    }

    /** The number of threads that run code of the client. Those of the driver do not count. */
    private static long threadsInClient() {
        return Thread.getAllStackTraces().values().stream()
                .map(stack -> Stream.of(stack).map(StackTraceElement::getClassName).toList())
                .filter(classes -> classes.stream().anyMatch(name -> name.startsWith("dev.trilith.")))
                .filter(classes -> !classes.contains(Driver.class.getName()))
                .count();
    }

    private static String decision(JsonObject call) {
        Effect effect = Effect.valueOf(text(call, "effect").toUpperCase(Locale.ROOT));
        var history = new RetryPolicy.History();
        call.getAsJsonArray("earlier").forEach(earlier -> history.record(failure(earlier)));
        Failure failure = failure(call.get("failure"));
        history.record(failure);
        if (isSet(call, "at_deadline")) {
            return RetryPolicy.finalError(effect, history, failure).getClass().getSimpleName();
        }
        RetryPolicy.Decision decision = RetryPolicy.decide(effect, history, failure);
        if (decision.error() != null) {
            return decision.error().getClass().getSimpleName();
        }
        if (decision.minDelayMillis() > 0) {
            return decision.minDelayMillis() + " ms";
        }
        return decision.hasBackoff() ? "backoff" : "immediately";
    }

    private static Failure failure(JsonElement json) {
        if (json.isJsonPrimitive()) {
            FailureKind kind = FailureKind.valueOf(json.getAsString().toUpperCase(Locale.ROOT));
            return Failure.withoutResponse(kind, "why");
        }
        JsonObject status = json.getAsJsonObject();
        byte[] details = status.has("details")
                ? Base64.getDecoder().decode(status.get("details").getAsString())
                : new byte[0];
        return Failure.rejected(status.get("code").getAsInt(), status.get("message").getAsString(), details);
    }

    private static JsonElement error(JsonObject status) {
        TrilithException error = TrilithException.of(failure(status).error());
        JsonObject json = object("error", error.getClass().getSimpleName());
        error.operation().ifPresent(operation -> json.addProperty("operation", operation));
        error.reason().ifPresent(reason -> json.addProperty("reason", reason.name()));
        if (error instanceof TrilithException.OverLimit over) {
            json.addProperty("what", over.what().name());
            json.addProperty("limit", over.limit());
            json.addProperty("actual", over.actual());
        } else if (error instanceof TrilithException.UnknownTable unknown) {
            json.addProperty("table", unknown.table());
        } else if (error instanceof TrilithException.UniqueViolation violation) {
            json.addProperty("index", violation.index());
            json.add("key", json(violation.key()));
        } else if (error instanceof TrilithException.Compacted compacted) {
            json.addProperty("partition", compacted.partition());
            json.addProperty("requested", compacted.requested());
            json.addProperty("oldest", compacted.oldest());
        }
        return json;
    }
}
