package dev.trilith;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonNull;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import com.google.gson.JsonPrimitive;
import dev.trilith.RetryPolicy.Failure;
import dev.trilith.RetryPolicy.FailureKind;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/**
 * Runs calls that it reads from standard input, as the drivers of all clients do: see
 * {@code clients/contract/README.md}. It is in the package of the client, because it also tests decisions
 * that an application does not see.
 */
final class Driver {
    private final Trilith db;
    private final PrintStream output = new PrintStream(System.out, true, StandardCharsets.UTF_8);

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
            answer.add("ok", result(call));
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

    private JsonElement result(JsonObject call) {
        Table table = call.has("table") ? db.table(call.get("table").getAsString()) : db;
        return switch (call.get("op").getAsString()) {
            case "get" -> item(table.get(bytes(call, "key"), getOptions(call)));
            case "put" -> write(table.put(bytes(call, "key"), bytes(call, "value"), putOptions(call)));
            case "delete" -> delete(table.delete(bytes(call, "key"), conditions(call)));
            case "exists" -> new JsonPrimitive(table.exists(bytes(call, "key")));
            case "add" -> {
                AddResult added = table.add(bytes(call, "key"), call.get("by").getAsLong());
                yield object("number", added.number(), "version", added.version());
            }
            case "patch" -> {
                Patch patch = call.has("merge")
                        ? Patch.merge(call.get("merge").getAsString())
                        : Patch.json(call.get("json_patch").getAsString());
                yield write(table.patch(bytes(call, "key"), patch, conditions(call)));
            }
            case "batch" -> {
                List<Operation> operations = operations(call, "operations");
                BatchResult batch =
                        isSet(call, "atomic") ? table.batchAtomic(operations) : table.batch(operations);
                JsonElement results = results(call.get("operations"), batch.results());
                yield object("applied", batch.applied(), "results", results);
            }
            case "txn" -> {
                TxnResult txn = table.txn(txn(call));
                JsonElement operations = call.get(txn.succeeded() ? "then" : "else");
                yield object("succeeded", txn.succeeded(), "results", results(operations, txn.results()));
            }
            case "command" -> {
                List<JsonElement> words = call.getAsJsonArray("arguments").asList();
                Object[] arguments = words.stream().skip(1).map(Driver::argument).toArray();
                yield reply(table.command(words.get(0).getAsString(), arguments));
            }
            case "scan" -> items(table.scan(scanOptions(call)));
            case "query" -> items(table.query(call.get("index").getAsString(), queryOptions(call)));
            case "watch" -> watch(table, call);
            case "slot" -> new JsonPrimitive(Trilith.slot(bytes(call, "key")));
            case "decide" -> new JsonPrimitive(decision(call));
            case "error" -> error(call.getAsJsonObject("status"));
            default -> throw new UnsupportedOperationException("unknown call: " + call);
        };
    }

    private JsonElement watch(Table table, JsonObject call) {
        var options = new WatchOptions().prefix(bytes(call, "prefix"));
        if (isSet(call, "with_items")) {
            options.withItems();
        }
        int count = call.get("events").getAsInt();
        var events = new JsonArray();
        try (Watch watch = table.watch(options)) {
            output.println(object("id", call.get("id"), "watching", true));
            while (events.size() < count) {
                List<Event> next = watch.next().events();
                next.stream().limit(count - events.size()).map(Driver::event).forEach(events::add);
            }
        }
        return events;
    }

    private static GetOption[] getOptions(JsonObject call) {
        List<GetOption> options = new ArrayList<>();
        if (isSet(call, "stale")) {
            options.add(GetOption.stale());
        }
        if (call.has("paths")) {
            List<JsonElement> paths = call.getAsJsonArray("paths").asList();
            options.add(GetOption.paths(paths.stream().map(JsonElement::getAsString).toArray(String[]::new)));
        }
        return options.toArray(GetOption[]::new);
    }

    private static PutOption[] putOptions(JsonObject call) {
        List<PutOption> options = new ArrayList<>(List.of(conditions(call)));
        if (call.has("ttl_ms")) {
            options.add(PutOption.ttl(Duration.ofMillis(call.get("ttl_ms").getAsLong())));
        }
        if (call.has("content")) {
            boolean isJson = call.get("content").getAsString().equals("json");
            options.add(isJson ? PutOption.json() : PutOption.text());
        }
        return options.toArray(PutOption[]::new);
    }

    private static Condition[] conditions(JsonObject call) {
        return call.has("if") ? new Condition[] {condition(call.getAsJsonObject("if"))} : new Condition[0];
    }

    private static Condition condition(JsonObject condition) {
        if (condition.has("version")) {
            return Condition.version(condition.get("version").getAsLong());
        }
        return condition.has("absent") ? Condition.absent() : Condition.exists();
    }

    private static List<Operation> operations(JsonObject call, String name) {
        return objects(call.get(name)).map(Driver::operation).toList();
    }

    private static Operation operation(JsonObject call) {
        byte[] key = bytes(call, "key");
        return switch (call.get("op").getAsString()) {
            case "get" -> Operation.get(key);
            case "put" -> Operation.put(key, bytes(call, "value"), putOptions(call));
            case "delete" -> Operation.delete(key, conditions(call));
            default -> Operation.exists(key);
        };
    }

    private static Txn txn(JsonObject call) {
        var txn = new Txn()
                .then(operations(call, "then").toArray(Operation[]::new))
                .otherwise(operations(call, "else").toArray(Operation[]::new));
        objects(call.get("if")).forEach(condition -> {
            byte[] key = bytes(condition, "key");
            if (condition.has("value")) {
                txn.whenValue(key, bytes(condition, "value"));
            } else {
                txn.when(key, condition(condition));
            }
        });
        return txn;
    }

    private static ScanOptions scanOptions(JsonObject call) {
        var options = new ScanOptions()
                .range(bytes(call, "start"), bytes(call, "end"))
                .prefix(bytes(call, "prefix"));
        if (call.has("limit")) {
            options.limit(call.get("limit").getAsLong());
        }
        if (isSet(call, "reverse")) {
            options.reverse();
        }
        if (isSet(call, "keys_only")) {
            options.keysOnly();
        }
        if (call.has("filter")) {
            options.filter(call.get("filter").getAsString());
        }
        return options;
    }

    private static QueryOptions queryOptions(JsonObject call) {
        var options = new QueryOptions();
        if (call.has("equals")) {
            options.equalTo(call.get("equals").getAsString());
        } else if (call.has("prefix")) {
            options.prefix(call.get("prefix").getAsString());
        } else {
            options.range(text(call, "from"), text(call, "to"));
        }
        if (call.has("limit")) {
            options.limit(call.get("limit").getAsLong());
        }
        if (isSet(call, "reverse")) {
            options.reverse();
        }
        return options;
    }

    private static Object argument(JsonElement argument) {
        boolean isNumber = argument.isJsonPrimitive() && argument.getAsJsonPrimitive().isNumber();
        return isNumber ? argument.getAsBigDecimal() : bytes(argument);
    }

    private static JsonElement reply(Reply reply) {
        return switch (reply.kind()) {
            case NULL -> JsonNull.INSTANCE;
            case DATA -> json(reply.bytes());
            case STATUS -> object("status", reply.text());
            case INTEGER -> object("integer", Long.toString(reply.integer()));
            case NUMBER -> object("number", Double.toString(reply.number()));
            case BOOLEAN -> new JsonPrimitive(reply.bool());
            case ARRAY -> array(reply.list().stream().map(Driver::reply));
            case MAP -> array(reply.entries().stream()
                    .map(entry -> array(Stream.of(reply(entry.getKey()), reply(entry.getValue())))));
            case ERROR -> object("error", reply.error().orElseThrow().getMessage());
        };
    }

    private static JsonElement item(Optional<Item> found) {
        if (found.isEmpty()) {
            return JsonNull.INSTANCE;
        }
        Item item = found.get();
        JsonObject json = object("value", json(item.value()), "version", item.version());
        item.ttl().ifPresent(ttl -> json.addProperty("ttl_ms", ttl.toMillis()));
        return json;
    }

    private static JsonElement items(Stream<Item> items) {
        return array(items.map(item -> object("key", json(item.key()), "value", json(item.value()),
                "version", item.version(), "content", content(item))));
    }

    private static String content(Item item) {
        return item.content().name().toLowerCase(Locale.ROOT);
    }

    private static JsonElement write(WriteResult result) {
        return object("applied", result.applied(), "version", result.version());
    }

    private static JsonElement delete(DeleteResult result) {
        return object("deleted", result.deleted(), "version", result.version());
    }

    private static JsonElement event(Event event) {
        String kind = event.kind().name().toLowerCase(Locale.ROOT);
        JsonObject json = object("kind", kind, "key", json(event.key()));
        event.item().ifPresent(item -> json.add("value", json(item.value())));
        event.item().ifPresent(item -> json.addProperty("content", content(item)));
        return json;
    }

    private static JsonElement results(JsonElement operations, List<OperationResult> results) {
        var list = new JsonArray();
        List<JsonObject> calls = objects(operations).toList();
        for (int index = 0; index < results.size(); index++) {
            OperationResult result = results.get(index);
            var json = new JsonObject();
            if (result.error().isPresent()) {
                TrilithException error = result.error().get();
                addError(json, error.getClass().getSimpleName(), error);
            } else {
                json.add("ok", switch (calls.get(index).get("op").getAsString()) {
                    case "get" -> item(result.item());
                    case "put" -> write(result.put());
                    case "delete" -> delete(result.delete());
                    default -> new JsonPrimitive(result.exists());
                });
            }
            list.add(json);
        }
        return list;
    }

    private static String decision(JsonObject call) {
        boolean isWrite = call.get("effect").getAsString().equals("sequenced");
        var history = new RetryPolicy.History();
        call.getAsJsonArray("earlier").forEach(earlier -> history.record(failure(earlier)));
        Failure failure = failure(call.get("failure"));
        history.record(failure);
        if (isSet(call, "at_deadline")) {
            return RetryPolicy.finalError(isWrite, history, failure).getClass().getSimpleName();
        }
        RetryPolicy.Decision decision = RetryPolicy.decide(isWrite, history, failure);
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
        if (error instanceof TrilithException.OverLimit over) {
            json.addProperty("what", over.what());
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

    private static void addError(JsonObject json, String name, RuntimeException error) {
        json.addProperty("error", name);
        json.addProperty("message", error.getMessage());
    }

    /** An object with these names and values. */
    private static JsonObject object(Object... members) {
        var json = new JsonObject();
        for (int index = 0; index < members.length; index += 2) {
            Object value = members[index + 1];
            json.add((String) members[index], value instanceof JsonElement element ? element
                    : value instanceof Boolean flag ? new JsonPrimitive(flag)
                    : value instanceof Number number ? new JsonPrimitive(number)
                    : new JsonPrimitive((String) value));
        }
        return json;
    }

    private static JsonElement array(Stream<JsonElement> elements) {
        var list = new JsonArray();
        elements.forEach(list::add);
        return list;
    }

    private static Stream<JsonObject> objects(JsonElement list) {
        List<JsonElement> elements = list == null ? List.of() : list.getAsJsonArray().asList();
        return elements.stream().map(JsonElement::getAsJsonObject);
    }

    private static boolean isSet(JsonObject call, String name) {
        return call.has(name) && call.get(name).getAsBoolean();
    }

    private static String text(JsonObject call, String name) {
        return call.has(name) ? call.get(name).getAsString() : null;
    }

    private static byte[] bytes(JsonObject call, String name) {
        return call.has(name) ? bytes(call.get(name)) : new byte[0];
    }

    /** Bytes are text, or an object with hexadecimal digits if they are not valid UTF-8. */
    private static byte[] bytes(JsonElement value) {
        return value.isJsonObject()
                ? HexFormat.of().parseHex(value.getAsJsonObject().get("hex").getAsString())
                : value.getAsString().getBytes(StandardCharsets.UTF_8);
    }

    private static JsonElement json(byte[] bytes) {
        try {
            var text = StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes));
            return new JsonPrimitive(text.toString());
        } catch (CharacterCodingException e) {
            return object("hex", HexFormat.of().formatHex(bytes));
        }
    }
}
