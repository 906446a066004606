//! The sizes that must fit into each other on the way of a large write. They follow from the largest request.

const MIB: usize = 1 << 20;

/// The most keys and values in a request or a response, by the default settings.
const MAX_DATA_BYTES: usize = proto::MAX_READ_BYTES as usize;
/// The most bytes in the effects and the replies of a request, and in the words of a Redis command.
pub const MAX_WRITTEN_BYTES: usize = MAX_DATA_BYTES + MIB;
/// The maximum size of an entry with more than one command.
pub const MAX_ENTRY_BYTES: usize = MIB;
/// The largest gRPC message of clients and of other nodes.
pub const MAX_MESSAGE_BYTES: usize = MAX_WRITTEN_BYTES + 3 * MIB;
/// The least memory for `requests`.
pub const MIN_REQUEST_MEMORY_BYTES: usize = 2 * MAX_DATA_BYTES;

/// The maximum size of an append with more than one entry, and of a frame with more than one message.
pub const MAX_FRAME_BYTES: usize = 4 * MIB;
/// Smaller appends never wait for larger ones.
pub const MIN_LARGE_APPEND_BYTES: usize = 2 * MAX_ENTRY_BYTES;
/// The large appends on their way to one peer. A larger append is sent alone.
pub const LARGE_APPEND_WINDOW_BYTES: usize = MAX_WRITTEN_BYTES;
/// All appends on their way to one peer. Above it, each group has only one. A node that returns after a while must
/// hold the entries in memory until they are on its disk.
pub const APPEND_WINDOW_BYTES: usize = 2 * MAX_DATA_BYTES;
/// The messages that wait for one connection to a peer.
pub const SEND_QUEUE_BYTES: usize = 2 * APPEND_WINDOW_BYTES;

const _: () = {
    assert!(
        MAX_WRITTEN_BYTES + MAX_ENTRY_BYTES < MAX_MESSAGE_BYTES,
        "the largest request may end a full entry"
    );
    assert!(
        MAX_MESSAGE_BYTES <= MIN_REQUEST_MEMORY_BYTES / 4 * 3,
        "a message must fit into the share of its user"
    );
    assert!(MIN_LARGE_APPEND_BYTES <= MAX_FRAME_BYTES && MAX_FRAME_BYTES < MAX_MESSAGE_BYTES);
    assert!(
        APPEND_WINDOW_BYTES + MAX_MESSAGE_BYTES <= SEND_QUEUE_BYTES,
        "appends must wait before they fail"
    );
};
