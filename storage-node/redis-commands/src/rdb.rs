//! Values in the RDB format of Redis, for DUMP and RESTORE, and for `trilith import` and `trilith export`.
//!
//! ```text
//!   bytes ─▶ RdbInput ─▶ ElementReader ─▶ elements ─▶ CollectionEncoder ─▶ bytes
//! ```
//!
//! The reader knows the encodings of Redis 2.6 to 8 and of Valkey. The encoder uses plain ones, which Redis 7.0 and
//! all later servers load. Elements are those of IMPORTPART.

use bytes::Bytes;
use crc_fast::CrcAlgorithm;

pub use self::collection::{ElementReader, collection_encoding};
pub use self::input::{RdbInput, invalid};
pub use self::layout::{Part, record_layout, value_layout};
pub use self::output::{CollectionEncoder, dump_payload, put_length, put_text};

mod collection;
mod input;
mod layout;
mod output;
mod packed;
mod stream;

/// The version that is written: that of Redis 7.0.
pub const VERSION: u16 = 10;
pub const CHECKSUM: CrcAlgorithm = CrcAlgorithm::Crc64Redis;
/// The code of a string.
pub const STRING: u8 = 0;
/// The only type that Valkey has and Redis has not. A dump does not name its server.
pub const VALKEY_TYPE: u8 = 22;
/// No longer string is read: no request to a node could hold it.
pub(crate) const MAX_TEXT_BYTES: usize = 16 << 20;
/// Redis 7.0 encodes a word of a stream with one of these lengths in another way than Redis 8.8 and Valkey 9.1, and
/// none reads the other form. The encoder writes the newer one.
pub const AMBIGUOUS_WORD_BYTES: [usize; 2] = [16_378, 2_097_146];

/// The words of an element, such as a field and its value.
pub type Element = Vec<Bytes>;
