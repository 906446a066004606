package dev.trilith;

import dev.trilith.v1.CommandResponse;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/**
 * The reply of a command, or an element of it. The method for another {@link #kind} throws an
 * {@link IllegalStateException}. If the element is an error, it throws that error.
 */
public final class Reply {
    /** The type of a reply. */
    public enum Kind {
        /** No value. */
        NULL,
        /** A bulk string. */
        DATA,
        /** A simple string, such as {@code OK}. */
        STATUS,
        /** An integer. */
        INTEGER,
        /** A score. */
        NUMBER,
        /** A boolean. */
        BOOLEAN,
        /** An array or a set. */
        ARRAY,
        /** A map. */
        MAP,
        /** An error that a script has returned as an element. */
        ERROR
    }

    private final dev.trilith.v1.Reply reply;

    private Reply(dev.trilith.v1.Reply reply) {
        this.reply = reply;
    }

    static Reply of(CommandResponse response) {
        if (response.getReply().hasError()) {
            throw new TrilithException.Command(response.getReply().getError());
        }
        return new Reply(response.getReply());
    }

    /** The type of the reply. */
    public Kind kind() {
        return isNull() ? Kind.NULL : Kind.valueOf(reply.getKindCase().name());
    }

    /** Whether there is no value, as for a missing key. */
    public boolean isNull() {
        return reply.getKindCase() == dev.trilith.v1.Reply.KindCase.KIND_NOT_SET;
    }

    /** A bulk string. */
    public byte[] bytes() {
        return expect(Kind.DATA).getData().toByteArray();
    }

    /** A simple string, or a bulk string as UTF-8 text. */
    public String text() {
        return reply.hasStatus() ? reply.getStatus() : expect(Kind.DATA).getData().toStringUtf8();
    }

    /** An integer. */
    public long integer() {
        return expect(Kind.INTEGER).getInteger();
    }

    /** A score. It may be infinite. */
    public double number() {
        return expect(Kind.NUMBER).getNumber();
    }

    /** A boolean. */
    public boolean bool() {
        return expect(Kind.BOOLEAN).getBoolean();
    }

    /** The elements of an array or a set. */
    public List<Reply> list() {
        return expect(Kind.ARRAY).getArray().getElementsList().stream().map(Reply::new).toList();
    }

    /** A map whose keys are UTF-8 text. For other keys, use {@link #entries}. */
    public Map<String, Reply> map() {
        var map = new LinkedHashMap<String, Reply>();
        entries().forEach(entry -> map.put(entry.getKey().text(), entry.getValue()));
        return map;
    }

    /** The keys and values of a map. */
    public List<Map.Entry<Reply, Reply>> entries() {
        return expect(Kind.MAP).getMap().getPairsList().stream()
                .map(pair -> Map.entry(new Reply(pair.getKey()), new Reply(pair.getValue())))
                .toList();
    }

    /** The error, if this element is one. */
    public Optional<TrilithException.Command> error() {
        return Optional.of(reply).filter(dev.trilith.v1.Reply::hasError).map(dev.trilith.v1.Reply::getError)
                .map(TrilithException.Command::new);
    }

    @Override
    public String toString() {
        return isNull() ? "null" : reply.toString().strip();
    }

    private dev.trilith.v1.Reply expect(Kind expected) {
        if (kind() == expected) {
            return reply;
        }
        throw reply.hasError()
                ? new TrilithException.Command(reply.getError())
                : new IllegalStateException("the reply is " + kind() + ", not " + expected);
    }
}
