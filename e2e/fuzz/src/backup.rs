//! Files of backups. The input is a whole file, a manifest, the footer of a data file, and a block of
//! items. The checksums around them are right, so that the input reaches the code behind.

use std::sync::Arc;

use backup_store::{Catalog, Store};
use bytes::{BufMut as _, Bytes};
use futures::executor::block_on;
use internal::{BackupBlock, BackupBucket, BackupFile, BackupFooter};
use object_store::ObjectStoreExt as _;
use object_store::memory::InMemory;
use object_store::path::Path;
use placement::ClusterId;
use prost::Message as _;

const HEADER: [u8; 26] = *b"TRILITHB\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";

pub fn run(input: &[u8]) {
    let Some((length, stored)) = input.split_first_chunk() else { return };
    let compressed = block(u32::from_be_bytes(*length), stored);
    let plain = block(stored.len() as u32, stored);
    let cluster = ClusterId::default();
    let objects = Arc::new(InMemory::new());
    let catalog = Catalog::new(Store::with_objects(objects.clone()), cluster);
    block_on(async {
        for (path, content) in [
            ("backups/whole", input.to_vec()),
            ("backups/compressed", file(&[], &compressed)),
            ("backups/plain", file(&[], &plain)),
            ("data/x/1/0-0", file(&[], &compressed)),
            ("data/x/1/1-1", file(&[], &plain)),
            ("data/x/1/2-2", file(&compressed, &footer(&compressed))),
            ("data/x/1/3-3", file(&plain, &footer(&plain))),
        ] {
            let path = Path::from(format!("{cluster}/{path}"));
            objects.put(&path, content.into()).await.expect("memory accepts all objects");
        }
        for id in catalog.ids().await.expect("the backups are listed") {
            let _ = catalog.manifest(&id).await;
        }
        let files = catalog.data_files("x").await.expect("damaged files are left out");
        assert!(files.len() >= 2, "the files with a valid footer are found");
        for file in files {
            let _ = catalog.verify(&file).await;
        }
    });
}

fn block(plain_length: u32, stored: &[u8]) -> Vec<u8> {
    let mut block = Vec::new();
    block.put_u32(stored.len() as u32);
    block.put_u32(plain_length);
    block.put_u32(crc32c::crc32c_append(crc32c::crc32c(&block), stored));
    block.put_slice(stored);
    block
}

/// The last block of a file whose only bucket has one block.
fn footer(only: &[u8]) -> Vec<u8> {
    let bucket = BackupBucket {
        blocks: vec![BackupBlock { number: 0, offset: HEADER.len() as u64, bytes: only.len() as u64 }],
        sha256: Bytes::from_static(&[0; 32]),
        ..BackupBucket::default()
    };
    let footer = BackupFooter { file: Some(BackupFile::default()), buckets: vec![bucket] }.encode_to_vec();
    block(footer.len() as u32, &footer)
}

fn file(blocks: &[u8], last_block: &[u8]) -> Vec<u8> {
    let offset = ((HEADER.len() + blocks.len()) as u64).to_be_bytes();
    let checksum = crc32c::crc32c(&offset).to_be_bytes();
    [&HEADER[..], blocks, last_block, &offset, &checksum].concat()
}
