//! Files with the items of a run of buckets.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use futures::future::try_join_all;
use internal::{BackupBlock, BackupBucket, BackupFile, BackupFooter};
use prost::Message as _;
use proto::v1::Item;
use sha2::{Digest as _, Sha256};

use crate::bucket_digest::encode_item;
use crate::encryption::FileCipher;
use crate::file_format::{self, FileEnd};
use crate::{BackupError, Store, block, damage};

/// A block ends with the item that reaches this size.
const BLOCK_BYTES: usize = 1 << 20;
/// The maximum number of items in a block: an item has more than one byte.
const MAX_BLOCK_ITEMS: usize = BLOCK_BYTES;
/// The maximum size of a footer. Each block takes about 20 bytes.
const MAX_FOOTER_BYTES: usize = 64 << 20;
/// Further blocks are read at the same time, up to this size and number.
const READ_BYTES: u64 = 4 << 20;
const MAX_CONCURRENT_READS: usize = 8;

/// Encodes the items of a run of buckets. It does no I/O: the caller writes the bytes to an
/// [`Upload`](crate::Upload).
pub struct DataFileEncoder {
    file: BackupFile,
    cipher: FileCipher,
    encoded: Vec<u8>,
    /// The number of bytes that were taken before `encoded`.
    taken: u64,
    /// The number of complete blocks.
    blocks: u64,
    buckets: Vec<OpenBucket>,
    /// The items of the unfinished block, and the position of their bucket.
    block: Vec<u8>,
    current: usize,
}

#[derive(Default)]
struct OpenBucket {
    entry: BackupBucket,
    digest: Sha256,
}

impl DataFileEncoder {
    /// Starts a file for a store. `file` has its path and everything that is known before its items.
    pub fn new(store: &Store, file: BackupFile) -> Self {
        let mut encoded = Vec::new();
        let cipher = file_format::begin(store.key(), &mut encoded);
        let entries = (file.first_bucket..=file.last_bucket)
            .map(|bucket| BackupBucket { bucket, ..BackupBucket::default() });
        let buckets = entries.map(|entry| OpenBucket { entry, ..OpenBucket::default() }).collect();
        Self {
            file: BackupFile { items: 0, ..file },
            cipher,
            encoded,
            taken: 0,
            blocks: 0,
            buckets,
            block: Vec::new(),
            current: 0,
        }
    }

    /// Adds the next item or tree node of a bucket of the file. Its keys and tree node numbers must be in
    /// order. `ttl_ms` is ignored.
    pub fn add(&mut self, bucket: u16, item: &Item) {
        let index = usize::from(bucket) - self.file.first_bucket as usize;
        if index != self.current {
            self.end_block();
            self.current = index;
        }
        encode_item(item, &mut self.block);
        let entry = &mut self.buckets[index].entry;
        match item.backup_tree_node_number() {
            Some(_) => entry.tree_nodes += 1,
            None => entry.items += 1,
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
        self.end_block();
        let complete = |open: OpenBucket| BackupBucket {
            sha256: Bytes::copy_from_slice(&open.digest.finalize()),
            ..open.entry
        };
        let buckets: Vec<_> = self.buckets.drain(..).map(complete).collect();
        self.file.items = buckets.iter().map(|bucket| bucket.items).sum();
        let described =
            BackupFile { path: String::new(), bytes: 0, footer_sha256: Bytes::new(), ..self.file.clone() };
        let footer = BackupFooter { file: Some(described), buckets };
        let footer = footer.encode_to_vec();
        file_format::end(&self.cipher, self.position(), &footer, &mut self.encoded);
        let bytes = self.position();
        let footer_sha256 = sha256(&footer);
        (self.take(), BackupFile { bytes, footer_sha256, ..self.file })
    }

    fn end_block(&mut self) {
        let items = std::mem::take(&mut self.block);
        if items.is_empty() {
            return;
        }
        let offset = self.position();
        block::encode(&self.cipher, self.blocks, &items, &mut self.encoded);
        let block = BackupBlock { number: self.blocks, offset, bytes: self.position() - offset };
        self.buckets[self.current].entry.blocks.push(block);
        self.buckets[self.current].digest.update(&items);
        self.blocks += 1;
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

    /// The same, but it records nothing.
    pub(crate) async fn open_listed(store: &Store, file: &BackupFile) -> Result<Self, BackupError> {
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

    /// Reads the items and tree nodes of a bucket, after an [`Item::backup_position`] if one is given. The digest
    /// of the bucket is only checked without one.
    pub fn read(&self, bucket: &BackupBucket, after: Option<(Bytes, u64)>) -> BucketReader {
        BucketReader {
            file: self.clone(),
            bucket: bucket.clone(),
            after,
            next_block: 0,
            fetched: VecDeque::new(),
            items: 0,
            digest: Sha256::new(),
        }
    }
}

/// Reads the items and tree nodes of a bucket.
pub struct BucketReader {
    file: DataFileReader,
    bucket: BackupBucket,
    after: Option<(Bytes, u64)>,
    /// Its position among the blocks of the bucket.
    next_block: usize,
    /// The encoded blocks from that one on.
    fetched: VecDeque<Bytes>,
    /// The number and the digest of all items and tree nodes so far.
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

    /// The number of blocks before the next one, and that of all blocks of the bucket.
    pub fn progress(&self) -> (u64, u64) {
        (self.next_block as u64, self.bucket.blocks.len() as u64)
    }

    /// The last block that begins at or before a position. In a single order, a bucket is the whole table.
    async fn block_of(&self, position: (&[u8], u64)) -> Result<usize, BackupError> {
        let mut candidates = 0..self.bucket.blocks.len();
        while candidates.len() > 1 {
            let middle = candidates.start + candidates.len() / 2;
            let block = &self.bucket.blocks[middle];
            let encoded =
                self.file.store.read(&self.file.file.path, block.offset..block.offset + block.bytes).await?;
            let items = self.items_of(self.decode(block, encoded)?)?;
            match items.first().is_some_and(|first| first.backup_position() <= position) {
                true => candidates.start = middle,
                false => candidates.end = middle,
            }
        }
        Ok(candidates.start)
    }

    fn decode(&self, block: &BackupBlock, encoded: Bytes) -> Result<Bytes, BackupError> {
        block::decode(&self.file.cipher, block.number, encoded).map_err(|error| error.of(self.object()))
    }

    fn items_of(&self, plain: Bytes) -> Result<Vec<Item>, BackupError> {
        decode_items(plain).ok_or_else(|| self.damaged("a block has invalid items"))
    }

    async fn next_items(&mut self) -> Result<Option<Vec<Item>>, BackupError> {
        if let Some((key, number)) =
            self.after.as_ref().filter(|_| self.next_block == 0 && self.fetched.is_empty())
        {
            self.next_block = self.block_of((key, *number)).await?;
        }
        loop {
            let Some(plain) = self.next_block().await? else { return self.check_totals().map(|()| None) };
            self.digest.update(&plain);
            let mut items = self.items_of(plain)?;
            self.items += items.len() as u64;
            if let Some((key, number)) = &self.after {
                items.retain(|item| item.backup_position() > (&key[..], *number));
            }
            if !items.is_empty() {
                return Ok(Some(items));
            }
        }
    }

    /// Each request is short, because the caller may take its time between blocks, and a request has a timeout.
    async fn next_block(&mut self) -> Result<Option<Bytes>, BackupError> {
        let rest = &self.bucket.blocks[self.next_block..];
        if self.fetched.is_empty() {
            let mut reads = Vec::new();
            let mut bytes = 0;
            for block in rest.iter().take(MAX_CONCURRENT_READS) {
                bytes += block.bytes;
                if reads.is_empty() || bytes <= READ_BYTES {
                    reads.push(
                        self.file.store.read(&self.file.file.path, block.offset..block.offset + block.bytes),
                    );
                }
            }
            self.fetched = try_join_all(reads).await?.into();
        }
        let Some((block, encoded)) = rest.first().zip(self.fetched.front()) else { return Ok(None) };
        let plain = self.decode(block, encoded.clone())?;
        self.fetched.pop_front();
        self.next_block += 1;
        Ok(Some(plain))
    }

    /// Compares the whole bucket with the footer.
    fn check_totals(&self) -> Result<(), BackupError> {
        let digest = self.digest.clone().finalize();
        let expected = self.bucket.items.saturating_add(self.bucket.tree_nodes);
        if self.after.is_none() && (self.items != expected || self.bucket.sha256 != digest[..]) {
            return Err(self.damaged("the items do not match their checksum"));
        }
        Ok(())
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
    let mut blocks: Vec<_> = buckets.iter().flat_map(|bucket| &bucket.blocks).collect();
    blocks.sort_unstable_by_key(|block| block.number);
    for block in blocks {
        if block.offset != offset || block.bytes > block::MAX_ENCODED_BYTES as u64 {
            return None;
        }
        offset += block.bytes;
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
    let location = match bucket {
        Some(bucket) => format!("(table {}, bucket {bucket})", file.table),
        None => format!("(table {}, buckets {} to {})", file.table, file.first_bucket, file.last_bucket),
    };
    match error {
        BackupError::Store { action, path, why } => {
            BackupError::Store { action, path: format!("{path} {location}"), why }
        }
        BackupError::Damaged { path, why } => {
            BackupError::Damaged { path: format!("{path} {location}"), why }
        }
        BackupError::NotFound(path) => BackupError::NotFound(format!("{path} {location}")),
        error => error,
    }
}
