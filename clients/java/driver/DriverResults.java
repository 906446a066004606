package dev.trilith;

import static dev.trilith.DriverArguments.objects;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonNull;
import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Optional;
import java.util.stream.Stream;

/** Converts the results of the driver's calls to JSON. */
final class DriverResults {
    private DriverResults() {}

    static JsonElement reply(Reply reply) {
        return switch (reply.kind()) {
            case NULL -> JsonNull.INSTANCE;
            case DATA -> json(reply.bytes());
            case STATUS -> object("status", reply.text());
            case INTEGER -> object("integer", Long.toString(reply.integer()));
            case NUMBER -> object("number", Double.toString(reply.number()));
            case BOOLEAN -> new JsonPrimitive(reply.bool());
            case ARRAY -> array(reply.list().stream().map(DriverResults::reply));
            case MAP -> array(reply.entries().stream()
                    .map(entry -> array(Stream.of(reply(entry.getKey()), reply(entry.getValue())))));
            case ERROR -> object("error", reply.error().orElseThrow().getMessage());
        };
    }

    static JsonElement item(Optional<Item> found) {
        if (found.isEmpty()) {
            return JsonNull.INSTANCE;
        }
        Item item = found.get();
        JsonObject json = object("value", json(item.value()), "version", item.version());
        item.ttl().ifPresent(ttl -> json.addProperty("ttl_ms", ttl.toMillis()));
        return json;
    }

    static JsonElement items(Stream<Item> items) {
        return array(items.map(item -> object("key", json(item.key()), "value", json(item.value()),
                "version", item.version(), "content", content(item), "size", item.size())));
    }

    static JsonElement page(Page page) {
        return object(
                "items", items(page.items().stream()), "cursor", json(page.cursor().orElse(new byte[0])));
    }

    static JsonElement leader(Optional<Leader> found) {
        return found.isPresent()
                ? object("value", json(found.get().value()), "token", found.get().token())
                : JsonNull.INSTANCE;
    }

    static JsonElement add(AddResult result) {
        return object("applied", result.applied(), "number", result.number(), "version", result.version());
    }

    static String content(Item item) {
        return item.content().name().toLowerCase(Locale.ROOT);
    }

    static JsonElement write(WriteResult result) {
        return object("applied", result.applied(), "version", result.version());
    }

    static JsonElement delete(DeleteResult result) {
        return object("deleted", result.deleted(), "version", result.version());
    }

    static JsonElement event(Event event) {
        String kind = event.kind().name().toLowerCase(Locale.ROOT);
        if (event.kind() == Event.Kind.CLEAR) {
            return object("kind", kind, "first_slot", event.firstSlot(), "last_slot", event.lastSlot());
        }
        JsonObject json = object("kind", kind, "key", json(event.key()), "revision", event.revision());
        event.item().ifPresent(item -> {
            json.add("value", json(item.value()));
            json.addProperty("content", content(item));
            json.addProperty("size", item.size());
        });
        event.before().ifPresent(before -> json.add("before", json(before.value())));
        return json;
    }

    /** The events of a response, with those of the watch itself. */
    static List<JsonElement> events(Changes changes) {
        List<JsonElement> events = new ArrayList<>();
        if (changes.isRestarted()) {
            events.add(object("kind", "restart"));
        }
        changes.events().forEach(event -> events.add(event(event)));
        if (changes.areItemsComplete()) {
            events.add(object("kind", "synced"));
        }
        return events;
    }

    static JsonElement results(JsonElement operations, List<OperationResult> results) {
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
                    case "add" -> add(result.add());
                    case "patch" -> write(result.patch());
                    case "delete" -> delete(result.delete());
                    default -> new JsonPrimitive(result.exists());
                });
            }
            list.add(json);
        }
        return list;
    }

    static void addError(JsonObject json, String name, RuntimeException error) {
        json.addProperty("error", name);
        json.addProperty("message", error.getMessage());
    }

    /** An object with these names and values. */
    static JsonObject object(Object... members) {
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

    static JsonElement array(Stream<JsonElement> elements) {
        var list = new JsonArray();
        elements.forEach(list::add);
        return list;
    }

    static JsonElement json(byte[] bytes) {
        try {
            var text = StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes));
            return new JsonPrimitive(text.toString());
        } catch (CharacterCodingException e) {
            return object("hex", HexFormat.of().formatHex(bytes));
        }
    }
}
