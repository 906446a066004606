//! Files with the items of a run of buckets.

use std::fmt;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use prost::Message as _;
use proto::v1::{BackupBucket, BackupFile, BackupFooter, Item};
use sha2::{Digest as _, Sha256};

use crate::bucket_digest::encode_item;
use crate::encryption::FileCipher;
use crate::file_format::{self, FileEnd};
use crate::{BackupError, Store, block, damage};

/// A block ends with the item that reaches this size.
const BLOCK_BYTES: usize = 1 << 20;
/// The maximum number of items in a block: an item has more than one byte.
const MAX_BLOCK_ITEMS: usize = BLOCK_BYTES;
/// The maximum size of a footer. That of a table with 16,384 buckets has about 1 MiB.
const MAX_FOOTER_BYTES: usize = 4 << 20;
/// How much of a file is read at once.
const READ_BYTES: u64 = 4 << 20;

/// Encodes the items of a run of buckets. It does no I/O: the caller writes the bytes to an
/// [`Upload`](crate::Upload).
pub struct DataFileEncoder {
    file: BackupFile,
    cipher: FileCipher,
    encoded: Vec<u8>,
    /// The number of bytes that were taken before `encoded`.
    taken: u64,
    /// The items of the current block.
    block: Vec<u8>,
    /// The number of complete blocks.
    blocks: u64,
    /// The complete buckets.
    buckets: Vec<BackupBucket>,
    /// The current bucket.
    bucket: BackupBucket,
    digest: Sha256,
}

impl DataFileEncoder {
    /// Starts a file for a store. `file` has its path and everything that is known before its items.
    pub fn new(store: &Store, file: BackupFile) -> Self {
        let mut encoded = Vec::new();
        let cipher = file_format::begin(store.key(), &mut encoded);
        let bucket = BackupBucket {
            bucket: file.first_bucket,
            offset: encoded.len() as u64,
            ..BackupBucket::default()
        };
        Self {
            file: BackupFile { items: 0, ..file },
            cipher,
            encoded,
            taken: 0,
            block: Vec::new(),
            blocks: 0,
            buckets: Vec::new(),
            bucket,
            digest: Sha256::new(),
        }
    }

    /// Adds the next item or page. Buckets, keys and page numbers must be in order. `ttl_ms` is ignored.
    pub fn add(&mut self, bucket: u16, item: &Item) {
        let bucket = u32::from(bucket);
        debug_assert!((self.bucket.bucket..=self.file.last_bucket).contains(&bucket), "bucket {bucket}");
        while self.bucket.bucket < bucket {
            self.end_bucket();
        }
        encode_item(item, &mut self.block);
        match item.backup_page_number() {
            Some(_) => self.bucket.pages += 1,
            None => self.bucket.items += 1,
        }
        if self.block.len() >= BLOCK_BYTES {
            self.end_block();
        }
    }

    /// Takes the bytes of all complete blocks since the last call.
    pub fn take(&mut self) -> Bytes {
        self.taken += self.encoded.len() as u64;
        std::mem::take(&mut self.encoded).into()
    }

    /// Completes the file. Returns its last bytes and its entry for the manifest.
    pub fn finish(mut self) -> (Bytes, BackupFile) {
        while self.bucket.bucket <= self.file.last_bucket {
            self.end_bucket();
        }
        let described =
            BackupFile { path: String::new(), bytes: 0, footer_sha256: Bytes::new(), ..self.file.clone() };
        let footer = BackupFooter { file: Some(described), buckets: std::mem::take(&mut self.buckets) };
        let footer = footer.encode_to_vec();
        file_format::end(&self.cipher, self.position(), &footer, &mut self.encoded);
        let (bytes, footer_sha256) = (self.position(), sha256(&footer));
        (self.take(), BackupFile { bytes, footer_sha256, ..self.file })
    }

    fn end_bucket(&mut self) {
        self.end_block();
        let next = BackupBucket {
            bucket: self.bucket.bucket + 1,
            offset: self.position(),
            first_block: self.blocks,
            ..BackupBucket::default()
        };
        let mut ended = std::mem::replace(&mut self.bucket, next);
        ended.bytes = self.bucket.offset - ended.offset;
        ended.sha256 = Bytes::copy_from_slice(&self.digest.finalize_reset());
        self.file.items += ended.items;
        self.buckets.push(ended);
    }

    fn end_block(&mut self) {
        if !self.block.is_empty() {
            self.digest.update(&self.block);
            block::encode(&self.cipher, self.blocks, &self.block, &mut self.encoded);
            self.blocks += 1;
            self.block.clear();
        }
    }

    /// The number of encoded bytes since the beginning of the file.
    fn position(&self) -> u64 {
        self.taken + self.encoded.len() as u64
    }
}

/// Without the items.
impl fmt::Debug for DataFileEncoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataFileEncoder").field("file", &self.file).finish_non_exhaustive()
    }
}

/// Reads a data file.
#[derive(Debug, Clone)]
pub struct DataFileReader {
    store: Store,
    file: BackupFile,
    cipher: FileCipher,
    buckets: Arc<[BackupBucket]>,
}

impl DataFileReader {
    /// Opens a file, and compares its footer with its entry in the manifest.
    pub async fn open(store: &Store, file: &BackupFile) -> Result<Self, BackupError> {
        damage::record_failure(store, &file.path, Self::open_listed(store, file).await).await
    }

    async fn open_listed(store: &Store, file: &BackupFile) -> Result<Self, BackupError> {
        let opened = Self::open_path(store, &file.path).await.map_err(|error| located(error, file, None))?;
        if opened.file.bytes != file.bytes || opened.file.footer_sha256 != file.footer_sha256 {
            let why = "it is not the file that the manifest describes".to_owned();
            return Err(located(BackupError::Damaged { path: store.name(&file.path), why }, file, None));
        }
        // The manifest can refer to a file of an earlier backup, with another moment.
        Ok(Self { file: file.clone(), ..opened })
    }

    /// Opens a file that is in no manifest yet.
    pub(crate) async fn open_path(store: &Store, path: &str) -> Result<Self, BackupError> {
        let end = FileEnd::read(store, path).await?;
        let Some((file, buckets)) = decode_footer(&end) else {
            let why = "its footer is invalid".to_owned();
            return Err(BackupError::Damaged { path: store.name(path), why });
        };
        let file = BackupFile {
            path: path.to_owned(),
            bytes: end.bytes,
            footer_sha256: sha256(&end.last_block),
            ..file
        };
        Ok(Self { store: store.clone(), file, cipher: end.cipher, buckets: buckets.into() })
    }

    /// The entry of the file for a manifest.
    pub(crate) fn file(&self) -> &BackupFile {
        &self.file
    }

    /// The buckets of the file, in order.
    pub fn buckets(&self) -> &[BackupBucket] {
        &self.buckets
    }

    /// Reads the items and pages of a bucket, after an [`Item::backup_position`] if one is given. The digest
    /// of the bucket is only checked without one.
    pub fn read(&self, bucket: &BackupBucket, after: Option<(Bytes, u64)>) -> BucketReader {
        BucketReader {
            file: self.clone(),
            bucket: bucket.clone(),
            after,
            position: bucket.offset,
            buffer: Bytes::new(),
            next_block: bucket.first_block,
            items: 0,
            digest: Sha256::new(),
        }
    }
}

/// Reads the items and pages of a bucket.
pub struct BucketReader {
    file: DataFileReader,
    bucket: BackupBucket,
    after: Option<(Bytes, u64)>,
    /// The position in the file after `buffer`.
    position: u64,
    buffer: Bytes,
    next_block: u64,
    /// The number and the digest of all items and pages so far.
    items: u64,
    digest: Sha256,
}

impl BucketReader {
    /// The items of the next block, or of several small ones; none: the bucket ends. Errors name the file,
    /// the table and the bucket.
    pub async fn next(&mut self) -> Result<Option<Vec<Item>>, BackupError> {
        let items = self.next_items().await;
        let items = damage::record_failure(&self.file.store, &self.file.file.path, items).await;
        items.map_err(|error| located(error, &self.file.file, Some(self.bucket.bucket)))
    }

    async fn next_items(&mut self) -> Result<Option<Vec<Item>>, BackupError> {
        loop {
            if self.buffer.is_empty() && self.position == self.end() {
                return self.check_totals().map(|()| None);
            }
            let plain = self.next_block().await?;
            self.digest.update(&plain);
            let mut items = decode_items(plain).ok_or_else(|| self.damaged("a block has invalid items"))?;
            self.items += items.len() as u64;
            if let Some((key, page)) = &self.after {
                items.retain(|item| item.backup_position() > (&key[..], *page));
            }
            if !items.is_empty() {
                return Ok(Some(items));
            }
        }
    }

    async fn next_block(&mut self) -> Result<Bytes, BackupError> {
        self.fill(block::HEADER_BYTES).await?;
        let length = block::length(&self.buffer).map_err(|error| error.of(self.object()))?;
        self.fill(length).await?;
        let encoded = self.buffer.slice(..length);
        let plain = block::decode(&self.file.cipher, self.next_block, encoded);
        let plain = plain.map_err(|error| error.of(self.object()))?;
        self.buffer.advance(length);
        self.next_block += 1;
        Ok(plain)
    }

    /// Reads until the buffer has this length. Each request is short, because the caller may take its time
    /// between blocks, and a request has a timeout.
    async fn fill(&mut self, length: usize) -> Result<(), BackupError> {
        let missing = length.saturating_sub(self.buffer.len()) as u64;
        if missing == 0 {
            return Ok(());
        }
        if missing > self.end() - self.position {
            return Err(self.damaged("a block is longer than its bucket"));
        }
        let until = self.end().min(self.position + missing.max(READ_BYTES));
        let read = self.file.store.read(&self.file.file.path, self.position..until).await?;
        self.buffer = match self.buffer.is_empty() {
            true => read,
            false => [&self.buffer[..], &read[..]].concat().into(),
        };
        self.position = until;
        Ok(())
    }

    /// Compares the whole bucket with the footer.
    fn check_totals(&self) -> Result<(), BackupError> {
        let digest = self.digest.clone().finalize();
        let expected = self.bucket.items.saturating_add(self.bucket.pages);
        if self.after.is_none() && (self.items != expected || self.bucket.sha256 != digest[..]) {
            return Err(self.damaged("the items do not match their checksum"));
        }
        Ok(())
    }

    /// The position after the last block of the bucket.
    fn end(&self) -> u64 {
        self.bucket.offset + self.bucket.bytes
    }

    /// The name of the file in errors.
    fn object(&self) -> String {
        self.file.store.name(&self.file.file.path)
    }

    fn damaged(&self, why: &str) -> BackupError {
        BackupError::Damaged { path: self.object(), why: why.to_owned() }
    }
}

/// Without the items.
impl fmt::Debug for BucketReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("BucketReader");
        debug.field("file", &self.file.file).field("bucket", &self.bucket).finish_non_exhaustive()
    }
}

/// Decodes the footer of a file. `None` if its buckets are not the blocks of the file.
fn decode_footer(end: &FileEnd) -> Option<(BackupFile, Vec<BackupBucket>)> {
    if end.last_block.len() > MAX_FOOTER_BYTES {
        return None;
    }
    let BackupFooter { file, buckets } = BackupFooter::decode(end.last_block.clone()).ok()?;
    let file = file?;
    let mut offset = end.blocks.start;
    for bucket in &buckets {
        if bucket.offset != offset {
            return None;
        }
        offset = offset.checked_add(bucket.bytes)?;
    }
    let is_complete = buckets.iter().map(|bucket| bucket.bucket).eq(file.first_bucket..=file.last_bucket);
    (is_complete && offset == end.blocks.end).then_some((file, buckets))
}

fn decode_items(mut block: Bytes) -> Option<Vec<Item>> {
    let mut items = Vec::new();
    while block.has_remaining() {
        if items.len() == MAX_BLOCK_ITEMS {
            return None;
        }
        items.push(Item::decode_length_delimited(&mut block).ok()?);
    }
    Some(items)
}

fn sha256(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&Sha256::digest(bytes))
}

/// Adds the table and the buckets to an error.
fn located(error: BackupError, file: &BackupFile, bucket: Option<u32>) -> BackupError {
    let place = match bucket {
        Some(bucket) => format!("(table {}, bucket {bucket})", file.table),
        None => format!("(table {}, buckets {} to {})", file.table, file.first_bucket, file.last_bucket),
    };
    match error {
        BackupError::Store { action, path, why } => {
            BackupError::Store { action, path: format!("{path} {place}"), why }
        }
        BackupError::Damaged { path, why } => BackupError::Damaged { path: format!("{path} {place}"), why },
        BackupError::NotFound(path) => BackupError::NotFound(format!("{path} {place}")),
        error => error,
    }
}
