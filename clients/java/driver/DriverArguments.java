package dev.trilith;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.function.Function;
import java.util.stream.Stream;

/** Reads the arguments of the driver's calls. */
final class DriverArguments {
    private DriverArguments() {}

    static GetOption[] getOptions(JsonObject call) {
        List<GetOption> options = new ArrayList<>();
        if (isSet(call, "stale")) {
            options.add(GetOption.stale());
        }
        if (call.has("paths")) {
            options.add(GetOption.paths(texts(call, "paths")));
        }
        if (call.has("touch_ms")) {
            options.add(GetOption.touch(millis(call, "touch_ms")));
        }
        return options.toArray(GetOption[]::new);
    }

    static PutOption[] putOptions(JsonObject call) {
        List<PutOption> options = new ArrayList<>(List.of(conditions(call)));
        if (call.has("ttl_ms")) {
            options.add(PutOption.ttl(millis(call, "ttl_ms")));
        }
        if (call.has("content")) {
            boolean isJson = call.get("content").getAsString().equals("json");
            options.add(isJson ? PutOption.json() : PutOption.text());
        }
        return options.toArray(PutOption[]::new);
    }

    static LockOption[] lockOptions(JsonObject call) {
        List<LockOption> options = new ArrayList<>();
        if (call.has("ttl_ms")) {
            options.add(LockOption.ttl(millis(call, "ttl_ms")));
        }
        if (call.has("value")) {
            options.add(LockOption.value(bytes(call, "value")));
        }
        return options.toArray(LockOption[]::new);
    }

    static Patch patch(JsonObject call) {
        return call.has("merge") ? Patch.merge(text(call, "merge")) : Patch.json(text(call, "json_patch"));
    }

    static Condition[] conditions(JsonObject call) {
        return call.has("if") ? new Condition[] {condition(call.getAsJsonObject("if"))} : new Condition[0];
    }

    static Condition condition(JsonObject condition) {
        if (condition.has("version")) {
            return Condition.version(condition.get("version").getAsLong());
        }
        return condition.has("absent") ? Condition.absent() : Condition.exists();
    }

    static List<Operation> operations(JsonObject call, String name) {
        return objects(call.get(name)).map(DriverArguments::operation).toList();
    }

    static Operation operation(JsonObject call) {
        byte[] key = bytes(call, "key");
        return switch (call.get("op").getAsString()) {
            case "get" -> Operation.get(key, getOptions(call));
            case "put" -> call.has("json")
                    ? Operation.putJson(key, call.get("json").toString(), putOptions(call))
                    : Operation.put(key, bytes(call, "value"), putOptions(call));
            case "add" -> Operation.add(key, call.get("by").getAsLong(), putOptions(call));
            case "patch" -> Operation.patch(key, patch(call), conditions(call));
            case "delete" -> Operation.delete(key, conditions(call));
            default -> Operation.exists(key);
        };
    }

    static Txn txn(JsonObject call, Function<String, Lock> locks) {
        var txn = new Txn()
                .then(operations(call, "then").toArray(Operation[]::new))
                .otherwise(operations(call, "else").toArray(Operation[]::new));
        objects(call.get("if")).forEach(condition -> {
            byte[] key = bytes(condition, "key");
            if (condition.has("guard")) {
                txn.when(locks.apply(text(condition, "guard")).guard());
            } else if (condition.has("matches")) {
                txn.whenMatches(key, text(condition, "matches"));
            } else if (condition.has("version_below")) {
                txn.whenVersionBelow(key, condition.get("version_below").getAsLong());
            } else if (condition.has("value")) {
                txn.whenValue(key, bytes(condition, "value"));
            } else {
                txn.when(key, condition(condition));
            }
        });
        return txn;
    }

    static ScanOptions scanOptions(JsonObject call) {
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
        if (isSet(call, "stale")) {
            options.stale();
        }
        if (call.has("snapshot_ms")) {
            options.snapshot(millis(call, "snapshot_ms"));
        }
        if (call.has("cursor")) {
            options.cursor(bytes(call, "cursor"));
        }
        if (call.has("paths")) {
            options.paths(texts(call, "paths"));
        }
        if (call.has("filter")) {
            options.filter(call.get("filter").getAsString());
        }
        return options;
    }

    static QueryOptions queryOptions(JsonObject call) {
        var options = new QueryOptions();
        if (call.has("equals")) {
            options.equalTo(text(call, "equals"));
        }
        if (call.has("in")) {
            options.in(texts(call, "in"));
        }
        if (call.has("prefix")) {
            options.prefix(text(call, "prefix"));
        }
        if (call.has("from") || call.has("to")) {
            options.range(text(call, "from"), text(call, "to"));
        }
        if (isSet(call, "missing")) {
            options.missing();
        }
        if (isSet(call, "keys_only")) {
            options.keysOnly();
        }
        if (isSet(call, "stale")) {
            options.stale();
        }
        if (call.has("snapshot_ms")) {
            options.snapshot(millis(call, "snapshot_ms"));
        }
        if (call.has("cursor")) {
            options.cursor(bytes(call, "cursor"));
        }
        if (call.has("limit")) {
            options.limit(call.get("limit").getAsLong());
        }
        if (isSet(call, "reverse")) {
            options.reverse();
        }
        return options;
    }

    static WatchOptions watchOptions(JsonObject call) {
        var options = new WatchOptions().token(bytes(call, "token"));
        if (call.has("key")) {
            options.key(bytes(call, "key"));
        }
        if (call.has("prefix")) {
            options.prefix(bytes(call, "prefix"));
        }
        if (call.has("start") || call.has("end")) {
            options.range(bytes(call, "start"), bytes(call, "end"));
        }
        if (isSet(call, "with_items")) {
            options.withItems();
        }
        if (isSet(call, "restart_if_compacted")) {
            options.restartIfCompacted();
        }
        if (isSet(call, "keys_only")) {
            options.keysOnly();
        }
        if (isSet(call, "before")) {
            options.before();
        }
        return options;
    }

    static TableOptions tableOptions(JsonObject call) {
        var options = new TableOptions();
        if (call.has("partitions")) {
            options.partitions(call.get("partitions").getAsInt());
        }
        if (call.has("default_ttl_ms")) {
            options.defaultTtl(millis(call, "default_ttl_ms"));
        }
        if (isSet(call, "json_only")) {
            options.jsonOnly();
        }
        if (isSet(call, "if_absent")) {
            options.ifAbsent();
        }
        return options;
    }

    static IndexOptions indexOptions(JsonObject call) {
        var options = new IndexOptions();
        if (call.has("type")) {
            options.type(IndexOptions.Type.valueOf(text(call, "type").toUpperCase(Locale.ROOT)));
        }
        if (isSet(call, "unique")) {
            options.unique();
        }
        return options;
    }

    static Object argument(JsonElement argument) {
        boolean isNumber = argument.isJsonPrimitive() && argument.getAsJsonPrimitive().isNumber();
        return isNumber ? argument.getAsBigDecimal() : bytes(argument);
    }

    static Stream<JsonObject> objects(JsonElement list) {
        List<JsonElement> elements = list == null ? List.of() : list.getAsJsonArray().asList();
        return elements.stream().map(JsonElement::getAsJsonObject);
    }

    static boolean isSet(JsonObject call, String name) {
        return call.has(name) && call.get(name).getAsBoolean();
    }

    static String text(JsonObject call, String name) {
        return call.has(name) ? call.get(name).getAsString() : null;
    }

    static String[] texts(JsonObject call, String name) {
        List<JsonElement> elements = call.getAsJsonArray(name).asList();
        return elements.stream().map(JsonElement::getAsString).toArray(String[]::new);
    }

    static Duration millis(JsonObject call, String name) {
        return Duration.ofMillis(call.get(name).getAsLong());
    }

    static byte[] bytes(JsonObject call, String name) {
        return call.has(name) ? bytes(call.get(name)) : new byte[0];
    }

    /** Bytes are text, or an object with hexadecimal digits if they are not valid UTF-8. */
    static byte[] bytes(JsonElement value) {
        return value.isJsonObject()
                ? HexFormat.of().parseHex(value.getAsJsonObject().get("hex").getAsString())
                : value.getAsString().getBytes(StandardCharsets.UTF_8);
    }
}
