package dev.trilith;

import dev.trilith.v1.ModifyRequest;
import java.util.function.Consumer;

/** A change to parts of a JSON value. */
public final class Patch {
    private final Consumer<ModifyRequest.Builder> change;

    private Patch(Consumer<ModifyRequest.Builder> change) {
        this.change = change;
    }

    /**
     * A JSON Merge Patch (RFC 7396), such as {@code {"city": "Bern"}}. A missing item counts as an empty
     * object.
     */
    public static Patch merge(String json) {
        return new Patch(request -> request.setMergePatch(Arguments.utf8(json)));
    }

    /** A JSON Patch (RFC 6902): a list of operations. The item must exist. */
    public static Patch json(String operations) {
        return new Patch(request -> request.setJsonPatch(Arguments.utf8(operations)));
    }

    void apply(ModifyRequest.Builder request) {
        change.accept(request);
    }
}
