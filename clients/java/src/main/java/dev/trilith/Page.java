package dev.trilith;

import com.google.protobuf.ByteString;
import java.util.List;
import java.util.Optional;

/**
 * One page of a scan or query. It can be short or empty although more items follow.
 *
 * @param cursor continues the same request, also in another process. Empty: this is the last page
 */
public record Page(List<Item> items, Optional<byte[]> cursor) {
    static Page of(List<dev.trilith.v1.Item> items, ByteString cursor) {
        return new Page(
                items.stream().map(Item::of).toList(),
                cursor.isEmpty() ? Optional.empty() : Optional.of(cursor.toByteArray()));
    }
}
