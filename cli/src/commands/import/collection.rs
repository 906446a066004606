//! Writes a part of a collection with the command IMPORTPART.
//!
//! The first part replaces the key. The node accepts each further part only after the one before it, and marks the
//! collection as incomplete until the last. So an import can always begin a collection again.

use bytes::Bytes;
use placement::empty_key::redis_key;
use trilith_client::{Error, Table};

use crate::item_file::{FileItem, Part, Position, redis_type};

/// A part, and how it is written.
#[derive(Debug)]
pub struct PartWrite {
    /// The position of the first part. An import is resumed there.
    pub position: Position,
    pub key: Bytes,
    pub is_first: bool,
    pub has_more: bool,
    /// The size of the key and the words.
    pub bytes: u64,
    command: Vec<Bytes>,
}

impl PartWrite {
    /// `id` is the same for all parts of a collection, and tells them from those of another import.
    pub fn new(position: Position, item: FileItem, part: Part, id: u32, if_absent: bool) -> Self {
        let Part { number, has_more, elements } = part;
        let name = redis_type(item.content).name();
        let mut command: Vec<Bytes> = vec!["IMPORTPART".into(), redis_key(item.key.clone()), name.into()];
        command.extend([id.into(), number].map(decimal));
        command.extend(if_absent.then(|| Bytes::from("NX")));
        command.extend(has_more.then(|| Bytes::from("MORE")));
        if let Some(time_ms) = item.expires_at_ms {
            command.extend([Bytes::from("PXAT"), decimal(time_ms.max(1))]);
        } else if let Some(ttl_ms) = item.ttl_ms {
            // A collection that expired while it was exported expires immediately.
            command.extend([Bytes::from("PX"), decimal(ttl_ms.max(1))]);
        }
        command.push("ELEMENTS".into());
        let mut bytes = if number == 0 { item.key.len() } else { 0 };
        for element in elements {
            bytes += element.iter().map(Bytes::len).sum::<usize>();
            command.push(decimal(element.len() as u64));
            command.extend(element);
        }
        Self { position, key: item.key, is_first: number == 0, has_more, bytes: bytes as u64, command }
    }

    /// Returns false if the key exists and must not be replaced.
    pub async fn send(&self, table: &Table) -> Result<bool, Error> {
        Ok(table.command(self.command.clone()).await?.as_integer() == Some(1))
    }
}

/// Removes a collection if it is incomplete, by replacing it with an empty one.
pub async fn remove_incomplete(table: &Table, key: Bytes) -> Result<(), Error> {
    let mut command = vec![Bytes::from("IMPORTPART"), redis_key(key)];
    command.extend(["list", "0", "0", "NX", "ELEMENTS"].map(Bytes::from));
    table.command(command).await.map(drop)
}

fn decimal(number: u64) -> Bytes {
    number.to_string().into()
}
