//! JSON values, converted with serde.

use bytes::Bytes;
use proto::v1::{ContentKind, Item};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::operation::{Operation, PutOptions};
use crate::outcome::WriteOutcome;
use crate::table::Table;

/// Decodes the value of an [`Item`].
pub trait ItemExt {
    /// Parses the value as JSON. The error is [`Error::Unsuitable`].
    fn json<T: DeserializeOwned>(&self) -> Result<T, Error>;
}

impl ItemExt for Item {
    fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.value)
            .map_err(|error| Error::Unsuitable(format!("the value is not the expected JSON: {error}").into()))
    }
}

impl Table {
    /// Writes a value as JSON. The content type in the options is ignored.
    pub async fn put_json<T: Serialize + ?Sized>(
        &self,
        key: impl Into<Bytes>,
        value: &T,
        options: PutOptions,
    ) -> Result<WriteOutcome, Error> {
        let value = encode(value)?;
        self.put(key, value, PutOptions { content: ContentKind::Json, ..options }).await
    }
}

impl Operation {
    /// Writes a value as JSON. The content type in the options is ignored.
    pub fn put_json<T: Serialize + ?Sized>(
        key: impl Into<Bytes>,
        value: &T,
        options: PutOptions,
    ) -> Result<Self, Error> {
        Ok(Self::put(key, encode(value)?, PutOptions { content: ContentKind::Json, ..options }))
    }
}

fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(|error| {
        Error::InvalidArgument(format!("the value cannot be converted to JSON: {error}").into())
    })
}
