use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use internal::{BackupFile, BackupIncrement, BackupManifest, BackupTable};
use object_store::ObjectStoreExt as _;
use object_store::memory::InMemory;
use object_store::path::Path as ObjectPath;
use placement::ClusterId;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proto::v1::{ContentKind, Item, TableEntry};

use super::*;
use crate::encryption::EncryptionKey;

const TABLE: u32 = 3;
const LAST_BUCKET: u16 = 4;

type Items = Vec<(u16, Item)>;

fn key(byte: u8) -> Option<EncryptionKey> {
    EncryptionKey::parse(&[byte; 32])
}

fn item(key: &str, value: impl Into<Bytes>, content: ContentKind) -> Item {
    let key = Bytes::copy_from_slice(key.as_bytes());
    let value = value.into();
    Item { key, value, version: 7, content: content.into(), ..Item::default() }
}

/// Items of every content kind, with and without a deadline, and a bucket without items.
fn samples() -> Items {
    vec![
        (0, item("a", "bytes", ContentKind::Bytes)),
        (0, item("b", r#"{"n": 1}"#, ContentKind::Json)),
        (1, Item { expires_at_ms: Some(1_800_000_000_000), ..item("c", "text", ContentKind::Text) }),
        (LAST_BUCKET, item("d", vec![0_u8; 300], ContentKind::Bytes)),
    ]
}

fn catalog(store: Store) -> Catalog {
    Catalog::new(store, ClusterId::from_bytes(&[5; 16]).unwrap())
}

fn in_memory() -> (Arc<InMemory>, Catalog) {
    let objects = Arc::new(InMemory::new());
    (Arc::clone(&objects), catalog(Store::with_objects(objects)))
}

/// Writes a data file for a backup.
async fn write(catalog: &Catalog, id: &str, items: &[(u16, Item)]) -> BackupFile {
    let file = BackupFile {
        path: Catalog::data_path(id, TABLE, 0, LAST_BUCKET),
        table: TABLE,
        last_bucket: LAST_BUCKET.into(),
        revision: 9,
        clock_ms: 1_700_000_000_000,
        ..BackupFile::default()
    };
    let mut upload = catalog.store().upload(&file.path);
    let mut encoder = DataFileEncoder::new(catalog.store(), file);
    for (bucket, item) in items {
        encoder.add(*bucket, item);
        upload.write(encoder.take()).await.unwrap();
    }
    let (end, file) = encoder.finish();
    upload.write(end).await.unwrap();
    upload.finish().await.unwrap();
    file
}

/// Reads all items after a key.
async fn read(catalog: &Catalog, file: &BackupFile, after: Option<&Bytes>) -> Result<Items, BackupError> {
    let reader = DataFileReader::open(catalog.store(), file).await?;
    let mut found = Vec::new();
    for bucket in reader.buckets() {
        let mut items = reader.read(bucket, after.map(|key| (key.clone(), 0)));
        while let Some(items) = items.next().await? {
            found.extend(items.into_iter().map(|item| (bucket.bucket as u16, item)));
        }
    }
    Ok(found)
}

#[tokio::test]
async fn a_missing_or_changed_item_is_a_difference() {
    let (_, catalog) = in_memory();
    let file = write(&catalog, "one", &samples()).await;
    let reader = DataFileReader::open(catalog.store(), &file).await.unwrap();
    let difference = |bucket: u16, items: &[(u16, Item)]| {
        let mut digest = BucketDigest::default();
        items.iter().filter(|(of, _)| *of == bucket).for_each(|(_, item)| digest.add(item));
        digest.difference(&reader.buckets()[usize::from(bucket)])
    };
    let mut items = samples();
    for bucket in 0..=LAST_BUCKET {
        assert_eq!(difference(bucket, &items), None, "bucket {bucket}");
    }
    items[1].1.version += 1;
    assert!(difference(0, &items).unwrap().contains("checksum"));
    items.remove(1);
    assert_eq!(difference(0, &items).unwrap(), "it has 1 items instead of 2");
}

#[tokio::test]
async fn tree_nodes_are_counted_apart_from_items_and_read_from_any_position() {
    let (_, catalog) = in_memory();
    let tree_node = |number| (0, Item::backup_tree_node("a".into(), number, vec![7; 700 << 10].into()));
    let list = item("a", "root", ContentKind::List);
    let text = item("b", "text", ContentKind::Text);
    let items = vec![(0, list), tree_node(1), tree_node(2), tree_node(5), (0, text)];
    let file = write(&catalog, "one", &items).await;
    assert_eq!(file.items, 2);
    assert_eq!(read(&catalog, &file, None).await.unwrap(), items);

    let reader = DataFileReader::open(catalog.store(), &file).await.unwrap();
    let bucket = &reader.buckets()[0];
    let mut blocks = reader.read(bucket, Some(("a".into(), 1)));
    let mut rest = Vec::new();
    while let Some(block) = blocks.next().await.unwrap() {
        rest.extend(block.iter().map(Item::backup_tree_node_number));
    }
    assert_eq!(rest, [Some(2), Some(5), None]);

    let mut digest = BucketDigest::default();
    items
        .iter()
        .filter(|(_, item)| item.backup_tree_node_number() != Some(2))
        .for_each(|(_, item)| digest.add(item));
    assert_eq!(digest.difference(bucket).unwrap(), "its collections have 2 tree nodes instead of 3");
}

fn manifest(catalog: &Catalog, id: &str, files: Vec<BackupFile>) -> BackupManifest {
    let entry = Some(TableEntry { table: TABLE, name: "orders".to_owned(), ..TableEntry::default() });
    BackupManifest {
        source: Some(catalog.source(String::new(), id)),
        tables: vec![BackupTable { entry, files, timeline: 0 }],
        ..BackupManifest::default()
    }
}

/// Writes a complete backup.
async fn back_up(catalog: &Catalog, id: &str, files: Vec<BackupFile>) -> BackupManifest {
    let manifest = manifest(catalog, id, files);
    catalog.finish(&manifest).await.unwrap();
    manifest
}

async fn content(objects: &InMemory, path: &ObjectPath) -> Vec<u8> {
    objects.get(path).await.unwrap().bytes().await.unwrap().to_vec()
}

fn any_item() -> impl Strategy<Value = Item> {
    let value = prop_oneof![
        4 => vec(any::<u8>(), 0..50),
        // Larger than a block, and hardly compressible.
        1 => any::<u32>().prop_map(|seed| {
            (0..1_500_000_u32).map(|at| (at.wrapping_mul(seed | 1) >> 13) as u8).collect::<Vec<u8>>()
        }),
    ];
    (value, any::<u64>(), 0..3_i32, any::<Option<u64>>()).prop_map(|(value, version, content, deadline)| {
        Item { value: value.into(), version, content, expires_at_ms: deadline, ..Item::default() }
    })
}

#[tokio::test]
async fn a_reader_continues_at_the_block_of_its_position() {
    let catalog = catalog(Store::with_objects(Arc::new(InMemory::new())));
    let item =
        |key: u8| Item { key: vec![key].into(), value: vec![key; 600 << 10].into(), ..Item::default() };
    let items: Items = (0..14).map(|key| (0, item(key))).collect();
    let file = write(&catalog, "one", &items).await;
    let reader = DataFileReader::open(catalog.store(), &file).await.unwrap();
    assert_eq!(reader.buckets()[0].blocks.len(), 7);
    for (position, (_, last)) in items.iter().enumerate() {
        assert_eq!(read(&catalog, &file, Some(&last.key)).await.unwrap(), items[position + 1..]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn items_are_read_as_they_were_written(
        items in btree_map((0..=LAST_BUCKET, vec(any::<u8>(), 1..9)), any_item(), 0..12),
        encryption in any::<bool>(),
        start in vec(any::<u8>(), 0..3),
    ) {
        let items = items.into_iter().map(|((bucket, key), item)| (bucket, Item { key: key.into(), ..item }));
        let items: Items = items.collect();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let store = Store::with_objects(Arc::new(InMemory::new()));
            let catalog = catalog(store.with_key(key(1).filter(|_| encryption)));
            let file = write(&catalog, "one", &items).await;
            assert_eq!(file.items, items.len() as u64);
            assert_eq!(read(&catalog, &file, None).await.unwrap(), items);
            let start = Bytes::from(start);
            let rest: Items = items.iter().filter(|(_, item)| item.key > start).cloned().collect();
            assert_eq!(read(&catalog, &file, Some(&start)).await.unwrap(), rest);
            assert_eq!(catalog.data_files("one").await.unwrap(), [file]);
        });
    }
}

#[tokio::test]
async fn every_changed_byte_and_every_cut_is_noticed() {
    let (objects, catalog) = in_memory();
    let file = write(&catalog, "one", &samples()).await;
    back_up(&catalog, "one", vec![file.clone()]).await;
    for path in [file.path.as_str(), "backups/one"] {
        let location = ObjectPath::from(catalog.store().name(path));
        let intact = content(&objects, &location).await;
        let is_readable = async || match path {
            "backups/one" => catalog.manifest("one").await.map(|_| ()),
            _ => catalog.verify(&file).await,
        };
        is_readable().await.unwrap();
        for at in 0..intact.len() {
            let mut changed = intact.clone();
            changed[at] ^= 0x10;
            objects.put(&location, changed.into()).await.unwrap();
            assert!(is_readable().await.is_err(), "byte {at} of {path}");
            objects.put(&location, intact[..at].to_vec().into()).await.unwrap();
            assert!(is_readable().await.is_err(), "{path} with {at} bytes");
        }
        objects.put(&location, intact.into()).await.unwrap();
    }
}

#[tokio::test]
async fn errors_name_the_object_the_table_and_the_buckets() {
    let (objects, catalog) = in_memory();
    let file = write(&catalog, "one", &samples()).await;
    let location = ObjectPath::from(catalog.store().name(&file.path));
    let mut changed = content(&objects, &location).await;
    // In the first block.
    changed[40] ^= 1;
    objects.put(&location, changed.into()).await.unwrap();
    let error = catalog.verify(&file).await.unwrap_err().to_string();
    assert!(error.contains("data/one/3/0-4 (table 3, bucket 0)"), "{error}");
    objects.delete(&location).await.unwrap();
    let error = catalog.verify(&file).await.unwrap_err();
    assert!(matches!(&error, BackupError::NotFound(_)), "{error}");
    assert!(error.to_string().contains("data/one/3/0-4 (table 3, buckets 0 to 4)"), "{error}");
}

#[tokio::test]
async fn a_newer_format_is_named() {
    let (objects, catalog) = in_memory();
    back_up(&catalog, "one", Vec::new()).await;
    let location = ObjectPath::from(catalog.store().name("backups/one"));
    let mut newer = content(&objects, &location).await;
    newer[8] = 99;
    objects.put(&location, newer.into()).await.unwrap();
    let error = catalog.manifest("one").await.unwrap_err();
    assert!(matches!(error, BackupError::Newer { found: 99, .. }), "{error}");
}

#[tokio::test]
async fn an_encrypted_backup_needs_its_key() {
    let store = Store::with_objects(Arc::new(InMemory::new()));
    let with_key = |key| catalog(store.with_key(key));
    let file = write(&with_key(key(1)), "one", &samples()).await;
    let written = back_up(&with_key(key(1)), "one", vec![file.clone()]).await;
    assert_eq!(with_key(key(1)).manifest("").await.unwrap(), written);
    assert_eq!(read(&with_key(key(1)), &file, None).await.unwrap(), samples());
    for other in [key(2), None] {
        let catalog = with_key(other);
        assert!(matches!(catalog.manifest("one").await, Err(BackupError::Key(_))));
        assert!(matches!(catalog.verify(&file).await, Err(BackupError::Key(_))));
    }
}

#[tokio::test]
async fn a_backup_is_complete_only_with_all_files() {
    let (objects, catalog) = in_memory();
    let file = write(&catalog, "one", &samples()).await;
    let manifest = manifest(&catalog, "one", vec![file.clone()]);
    catalog.begin(&manifest).await.unwrap();
    let location = ObjectPath::from(catalog.store().name(&file.path));
    let intact = content(&objects, &location).await;
    objects.put(&location, intact[1..].to_vec().into()).await.unwrap();
    assert!(matches!(catalog.finish(&manifest).await, Err(BackupError::Damaged { .. })));
    objects.delete(&location).await.unwrap();
    assert!(matches!(catalog.finish(&manifest).await, Err(BackupError::NotFound(_))));
    assert!(catalog.ids().await.unwrap().is_empty());
    objects.put(&location, intact.into()).await.unwrap();
    for _ in 0..2 {
        catalog.finish(&manifest).await.unwrap();
        assert_eq!(catalog.ids().await.unwrap(), ["one"]);
        assert_eq!(catalog.draft("one").await.unwrap(), None);
    }
}

#[tokio::test]
async fn the_first_draft_stays() {
    let (_, catalog) = in_memory();
    assert_eq!(catalog.draft("one").await.unwrap(), None);
    let first = BackupManifest { moment_ms: 1, ..manifest(&catalog, "one", Vec::new()) };
    let second = BackupManifest { moment_ms: 2, ..first.clone() };
    assert_eq!(catalog.begin(&first).await.unwrap(), first);
    assert_eq!(catalog.begin(&second).await.unwrap(), first);
    assert_eq!(catalog.draft("one").await.unwrap(), Some(first));
}

#[tokio::test]
async fn a_deleted_backup_leaves_the_files_that_others_need() {
    let (_, catalog) = in_memory();
    let shared = write(&catalog, "1", &samples()).await;
    let own = write(&catalog, "2", &samples()).await;
    let failed = write(&catalog, "0", &samples()).await;
    back_up(&catalog, "1", vec![shared.clone()]).await;
    back_up(&catalog, "2", vec![own.clone()]).await;
    back_up(&catalog, "4", vec![shared.clone()]).await;
    catalog.begin(&manifest(&catalog, "0", Vec::new())).await.unwrap();
    for _ in 0..2 {
        catalog.delete(&["1"], catalog.files().await.unwrap()).await.unwrap();
        assert_eq!(catalog.ids().await.unwrap(), ["4", "2"]);
        for file in [&shared, &own] {
            catalog.verify(file).await.unwrap();
        }
        assert!(matches!(catalog.verify(&failed).await, Err(BackupError::NotFound(_))));
        assert_eq!(catalog.draft("0").await.unwrap(), None);
    }
    for id in ["4", "2"] {
        catalog.delete(&[id], catalog.files().await.unwrap()).await.unwrap();
    }
    assert!(catalog.store().list("").await.unwrap().is_empty());
}

/// The new backup uses the unchanged file of the deleted one.
#[tokio::test]
async fn the_files_of_a_backup_that_starts_during_a_deletion_stay() {
    let (_, catalog) = in_memory();
    let file = write(&catalog, "1", &samples()).await;
    back_up(&catalog, "1", vec![file.clone()]).await;
    let files = catalog.files().await.unwrap();
    let new = manifest(&catalog, "2", vec![file.clone()]);
    catalog.begin(&new).await.unwrap();
    let error = catalog.delete(&["1"], files.clone()).await.unwrap_err().to_string();
    assert!(error.contains("a backup has started"), "{error}");
    catalog.finish(&new).await.unwrap();
    catalog.delete(&["1"], files).await.unwrap();
    catalog.verify(&file).await.unwrap();
}

#[tokio::test]
async fn a_deposed_leader_does_not_delete_the_files_of_a_later_backup() {
    let (_, catalog) = in_memory();
    // The leader stalls right after its confirmation, and the next one starts a backup.
    let fence = async {
        catalog.begin(&manifest(&catalog, "2", Vec::new())).await.unwrap();
        write(&catalog, "2", &samples()).await;
        Ok::<_, ()>(Vec::new())
    };
    catalog.delete_fenced(fence).await.unwrap_err();
    assert_eq!(catalog.data_files("2").await.unwrap().len(), 1);
}

#[tokio::test]
async fn after_a_change_of_the_key_old_backups_stay_and_others_are_deleted() {
    let store = Store::with_objects(Arc::new(InMemory::new()));
    let [old, new] = [1, 2].map(|byte| catalog(store.with_key(key(byte))));
    let kept = write(&old, "1", &samples()).await;
    let expired = write(&new, "2", &samples()).await;
    back_up(&old, "1", vec![kept.clone()]).await;
    back_up(&new, "2", vec![expired.clone()]).await;
    back_up(&new, "3", Vec::new()).await;
    new.delete(&["2"], new.files().await.unwrap()).await.unwrap();
    old.verify(&kept).await.unwrap();
    assert!(matches!(new.verify(&expired).await, Err(BackupError::NotFound(_))));
}

#[tokio::test]
async fn earlier_keys_decrypt_and_plain_files_need_permission() {
    let store = Store::with_objects(Arc::new(InMemory::new()));
    let with_keys = |lines: &[&str]| catalog(store.with_keys(lines.join("\n").as_bytes()).unwrap());
    let [old, new] = ["o", "n"].map(|letter| letter.repeat(32));
    let file = write(&with_keys(&[&old]), "1", &samples()).await;
    back_up(&with_keys(&[&old]), "1", vec![file.clone()]).await;
    let both = with_keys(&[&new, &old]);
    assert_eq!(read(&both, &file, None).await.unwrap(), samples());
    assert!(matches!(both.with_current_key().manifest("1").await, Err(BackupError::Key(_))));
    back_up(&both, "2", Vec::new()).await;
    with_keys(&[&new]).manifest("2").await.unwrap();

    back_up(&catalog(store.clone()), "3", Vec::new()).await;
    assert!(matches!(both.manifest("").await, Err(BackupError::Plain(_))));
    let forged = Inventory::read(&both).await.unwrap().plan_cluster("", "").await.err().unwrap();
    assert!(forged.to_string().contains("is not encrypted"), "{forged}");
    with_keys(&[&new, "none"]).manifest("3").await.unwrap();
}

#[tokio::test]
async fn damage_is_known_from_the_first_read_until_the_file_is_verified() {
    let (objects, catalog) = in_memory();
    let file = write(&catalog, "one", &samples()).await;
    let backup = back_up(&catalog, "one", vec![file.clone()]).await;
    let is_damaged = async || Inventory::read(&catalog).await.unwrap().damage_in(&backup.tables).is_some();
    let location = ObjectPath::from(catalog.store().name(&file.path));
    let mut bytes = content(&objects, &location).await;
    bytes[40] ^= 1;
    objects.put(&location, bytes.clone().into()).await.unwrap();
    read(&catalog, &file, None).await.unwrap_err();
    assert!(is_damaged().await);
    bytes[40] ^= 1;
    objects.put(&location, bytes.into()).await.unwrap();
    catalog.verify(&file).await.unwrap();
    assert!(!is_damaged().await);
}

#[tokio::test]
async fn only_a_verification_records_a_file_whose_key_is_missing() {
    let store = Store::with_objects(Arc::new(InMemory::new()));
    let [own, other] = [1, 2].map(|byte| catalog(store.with_key(key(byte))));
    let file = write(&own, "one", &samples()).await;
    let backup = back_up(&own, "one", vec![file.clone()]).await;
    let is_damaged = async || Inventory::read(&own).await.unwrap().damage_in(&backup.tables).is_some();
    assert!(matches!(read(&other, &file, None).await, Err(BackupError::Key(_))));
    assert!(!is_damaged().await);
    other.verify(&file).await.unwrap_err();
    assert!(is_damaged().await);
}

#[tokio::test]
async fn after_a_change_of_the_key_earlier_increments_are_left_out() {
    let store = Store::with_objects(Arc::new(InMemory::new()));
    let [old, new] = [1, 2].map(|byte| catalog(store.with_key(key(byte))));
    for number in 1..=9 {
        let catalog = if number < 7 { &old } else { &new };
        let increment = BackupIncrement { number, started_ms: number * 1_000, ..BackupIncrement::default() };
        catalog.add_increment(&increment).await.unwrap();
    }
    for (catalog, number) in [(&old, 6), (&new, 9)] {
        let newest = IncrementLog::read(catalog).await.unwrap().newest().await.unwrap();
        assert_eq!(newest.unwrap().number, number);
    }

    let [first, last] = [7_000, 9_000].map(|started_ms| id::create(started_ms, 0));
    back_up(&new, &first, Vec::new()).await;
    back_up(&new, &last, Vec::new()).await;
    new.delete(&[], Vec::new()).await.unwrap();
    assert_eq!(new.increments().await.unwrap(), Some(1..=9), "the first backup may need all of them");
    new.delete(&[&first], Vec::new()).await.unwrap();
    assert_eq!(new.increments().await.unwrap(), Some(8..=9));
}

#[tokio::test]
async fn the_only_cluster_is_found() {
    let store = Store::with_objects(Arc::new(InMemory::new()));
    store.create("checks/node", Vec::new()).await.unwrap();
    assert!(Catalog::find(&store, "").await.unwrap().is_none());
    let first = catalog(store.clone());
    back_up(&first, "one", Vec::new()).await;
    assert_eq!(Catalog::find(&store, "").await.unwrap().unwrap().cluster(), first.cluster());
    let second = Catalog::new(store.clone(), ClusterId::from_bytes(&[6; 16]).unwrap());
    back_up(&second, "one", Vec::new()).await;
    let error = Catalog::find(&store, "").await.unwrap_err().to_string();
    assert!(error.contains(&first.cluster().to_string()), "{error}");
    assert!(error.contains(&second.cluster().to_string()), "{error}");
}

#[tokio::test]
async fn a_name_means_its_last_cluster_also_without_the_key() {
    let store = Store::with_objects(Arc::new(InMemory::new()));
    let back_up = async |cluster: u8, name: &str, moment_ms: u64| {
        let catalog = Catalog::new(store.with_key(key(1)), ClusterId::from_bytes(&[cluster; 16]).unwrap());
        let manifest = manifest(&catalog, &id::create(moment_ms, 0), Vec::new());
        let manifest = BackupManifest { cluster_name: name.to_owned(), moment_ms, ..manifest };
        catalog.begin(&manifest).await.unwrap();
        catalog.finish(&manifest).await.unwrap();
    };
    let find = async |name: &str, byte: u8| {
        let found = Catalog::find(&store.with_key(key(byte)), name).await;
        found.map(|found| found.map(|catalog| catalog.cluster().to_bytes()[0]))
    };
    back_up(7, "shop/orders", 1_000).await;
    back_up(6, "shop/orders", 2_000).await;
    back_up(5, "test/orders", 3_000).await;
    for byte in [1, 2] {
        assert_eq!(find("shop/orders", byte).await.unwrap(), Some(6));
        assert_eq!(find("shop", byte).await.unwrap(), None);
    }
    // The predecessor is still running.
    back_up(7, "shop/orders", 4_000).await;
    let error = find("shop/orders", 1).await.unwrap_err().to_string();
    assert!(error.contains("0606 (shop/orders, saved until 1970-01-01T00:00:02Z, items: 0"), "{error}");
}

#[tokio::test]
async fn a_folder_holds_backups() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display()).parse().unwrap();
    let catalog = catalog(Store::open(&url, None).unwrap());
    assert!(catalog.ids().await.unwrap().is_empty());
    let file = write(&catalog, "one", &samples()).await;
    let written = back_up(&catalog, "one", vec![file.clone()]).await;
    assert_eq!(catalog.manifest("").await.unwrap(), written);
    assert_eq!(read(&catalog, &file, None).await.unwrap(), samples());
    for _ in 0..2 {
        catalog.delete(&["one"], catalog.files().await.unwrap()).await.unwrap();
        assert!(catalog.store().list("").await.unwrap().is_empty());
    }
}

/// Every release must read these files. `UPDATE_FIXTURES=1` writes them, which is only right if there are
/// none yet.
#[tokio::test]
async fn backups_of_format_1_are_readable() {
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../e2e/fixtures/backup-1");
    let url = format!("file://{}", folder.display()).parse().unwrap();
    let is_update = std::env::var_os("UPDATE_FIXTURES").is_some();
    if is_update {
        Store::create_folder(&url, None).unwrap();
    }
    let store = Store::open(&url, None).expect("UPDATE_FIXTURES=1 writes missing fixtures");
    for (id, key) in [("encrypted", key(1)), ("plain", None)] {
        let catalog = catalog(store.with_key(key));
        if is_update {
            let file = write(&catalog, id, &samples()).await;
            back_up(&catalog, id, vec![file]).await;
        }
        let manifest = catalog.manifest(id).await.expect("UPDATE_FIXTURES=1 writes missing fixtures");
        let [BackupTable { entry: Some(entry), files, .. }] = &manifest.tables[..] else {
            panic!("{manifest:?}")
        };
        assert_eq!((entry.name.as_str(), entry.table), ("orders", TABLE));
        assert_eq!(read(&catalog, &files[0], None).await.unwrap(), samples());
        assert_eq!((files[0].revision, files[0].clock_ms), (9, 1_700_000_000_000));
    }
}
