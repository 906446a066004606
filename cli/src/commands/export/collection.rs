//! Reads collections with the command EXPORTPART. Each reply is from one moment, and has up to 4 MiB.

use anyhow::Context as _;
use bytes::Bytes;
use placement::empty_key::redis_key;
use trilith_client::{ContentKind, Error, Reply, ScanOptions, Table};

use crate::item_file::{Element, FileItem, PartBuilder, collection_type, show_key};

/// A reply of EXPORTPART.
#[derive(Debug)]
pub struct ElementPage {
    pub content: ContentKind,
    ttl_ms: Option<u64>,
    expires_at_ms: Option<u64>,
    /// Empty after the last element.
    pub cursor: Bytes,
    pub elements: Vec<Element>,
}

impl ElementPage {
    /// A builder for the parts of the collection.
    pub fn builder(&self, key: Bytes) -> PartBuilder {
        let Self { content, ttl_ms, expires_at_ms, .. } = *self;
        PartBuilder::new(FileItem { key, content, ttl_ms, expires_at_ms, ..FileItem::default() })
    }
}

/// Reads the elements from a cursor on. Returns `None` if the key does not exist.
pub async fn read_elements(table: &Table, key: Bytes, cursor: Bytes) -> anyhow::Result<Option<ElementPage>> {
    let failed = || format!("cannot export the key {}", show_key(&key));
    match table.command([Bytes::from_static(b"EXPORTPART"), redis_key(key.clone()), cursor]).await {
        Ok(Reply::Null) => Ok(None),
        Ok(reply) => parse(reply).context("the node sent an invalid reply").with_context(failed).map(Some),
        // The client cannot know that the command only reads.
        Err(Error::OutcomeUnknown(why)) => Err(Error::DeadlineExceeded(why.into())).with_context(failed),
        Err(error) => Err(error).with_context(failed),
    }
}

/// The version of a key. Unlike a get, a scan does not extend its TTL.
pub async fn version_of(table: &Table, key: &Bytes) -> Result<Option<u64>, Error> {
    let mut scan = table.scan(ScanOptions { prefix: key.clone(), limit: Some(1), ..ScanOptions::default() });
    while let Some(page) = scan.next_page().await.transpose()? {
        if let Some(item) = page.items.first() {
            return Ok((item.key == *key).then_some(item.version));
        }
    }
    Ok(None)
}

fn parse(reply: Reply) -> Option<ElementPage> {
    let word = |reply: Reply| if let Reply::Data(word) = reply { Some(word) } else { None };
    let element = |reply: Reply| reply.into_array()?.into_iter().map(word).collect::<Option<Element>>();
    let [name, ttl, cursor, elements, deadline] = <[Reply; 5]>::try_from(reply.into_array()?).ok()?;
    Some(ElementPage {
        content: collection_type(name.as_bytes()?)?,
        ttl_ms: ttl.as_integer().map(i64::unsigned_abs),
        expires_at_ms: deadline.as_integer().map(i64::unsigned_abs),
        cursor: word(cursor)?,
        elements: elements.into_array()?.into_iter().map(element).collect::<Option<_>>()?,
    })
}
