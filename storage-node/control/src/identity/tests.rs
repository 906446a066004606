use std::os::unix::fs::symlink;

use super::*;

fn identity() -> Identity {
    Identity {
        node: NodeId(Uuid::from_u128(1)),
        cluster: Some(ClusterId(Uuid::from_u128(2))),
        known_nodes: vec![KnownNode { node: Uuid::from_u128(3), peer: "127.0.0.1:7411".to_owned() }],
        is_creating_cluster: true,
        granted_lease_ms: 400,
        lost_nodes: BTreeSet::from([NodeId(Uuid::from_u128(4))]),
        map_revision: Revision(7),
        default_table: Some(DefaultTable::SingleReplica),
        replacement: Some(Replacement::Requested { successor: Uuid::from_u128(5) }),
        cluster_version: SUPPORTED_CLUSTER_VERSION,
    }
}

#[test]
fn a_folder_is_locked_by_one_process_and_stores_the_identity() {
    let temp = tempfile::tempdir().unwrap();
    let folder = DataFolder::open(temp.path()).unwrap();
    assert!(matches!(DataFolder::open(temp.path()), Err(FolderError::InUse(_))));
    assert_eq!(folder.identity().unwrap(), None);
    folder.change_identity(|_| panic!("there is none")).unwrap();
    folder.write_identity(&identity()).unwrap();
    folder.change_identity(|identity| identity.is_creating_cluster = false).unwrap();
    drop(folder);
    let founded = Identity { is_creating_cluster: false, ..identity() };
    assert_eq!(DataFolder::open(temp.path()).unwrap().identity().unwrap(), Some(founded));
}

#[test]
fn only_a_folder_without_a_node_can_change_its_pod() {
    let temp = tempfile::tempdir().unwrap();
    let folder = DataFolder::open(temp.path()).unwrap();
    folder.bind_to_pod("test/kv-a-0-0").unwrap();
    folder.bind_to_pod("prod/kv-a-0-0").unwrap();
    folder.write_identity(&identity()).unwrap();
    let refused = folder.bind_to_pod("stage/kv-a-0-0");
    assert!(matches!(refused, Err(FolderError::OtherPod(pod)) if pod == "prod/kv-a-0-0"));
    folder.bind_to_pod("prod/kv-a-0-0").unwrap();
}

#[test]
fn the_time_of_the_last_run_outlasts_the_process() {
    let temp = tempfile::tempdir().unwrap();
    let folder = DataFolder::open(temp.path()).unwrap();
    assert_eq!(folder.last_run_ms(), None);
    folder.store_last_run(7_000).unwrap();
    drop(folder);
    assert_eq!(DataFolder::open(temp.path()).unwrap().last_run_ms(), Some(7_000));
}

#[test]
fn a_folder_with_a_newer_cluster_version_is_refused() {
    let temp = tempfile::tempdir().unwrap();
    let folder = DataFolder::open(temp.path()).unwrap();
    folder.write_identity(&identity()).unwrap();
    folder.change_identity(|identity| identity.cluster_version += 1).unwrap();
    assert!(matches!(folder.identity(), Err(FolderError::NewerClusterVersion { .. })));
}

#[test]
fn a_cluster_is_created_only_in_an_empty_folder() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("data");
    check_before_creation(&path).unwrap();
    let folder = DataFolder::open(&path).unwrap();
    fs::create_dir(path.join("lost+found")).unwrap();
    check_before_creation(&path).unwrap();
    folder.write_identity(&identity()).unwrap();
    fs::create_dir(folder.log()).unwrap();
    check_before_creation(&path).unwrap();
    folder.retire(&identity()).unwrap();
    let error = check_before_creation(&path).unwrap_err().to_string();
    assert!(error.contains("contains retired"), "a removed node creates no cluster: {error}");
}

#[test]
fn an_encrypted_folder_opens_only_with_its_key() {
    let temp = tempfile::tempdir().unwrap();
    let folder = DataFolder::open(temp.path()).unwrap();
    let file = temp.path().join("key");
    let open = |lines: &[&str]| {
        fs::write(&file, lines.join("\n")).unwrap();
        folder.open_cipher(Some(&file))
    };
    let first = "1".repeat(32);
    let second = "2".repeat(32);
    assert!(folder.open_cipher(None).unwrap().is_none());
    open(&[&first]).unwrap().unwrap();
    fs::create_dir(folder.log()).unwrap();
    let stored = || fs::read(temp.path().join(DATA_KEY)).unwrap();
    let before = stored();
    assert!(matches!(folder.open_cipher(None), Err(FolderError::NoKey(_))));
    assert!(matches!(open(&[&second]), Err(FolderError::Key { source: KeyError::Wrong, .. })));
    assert_eq!(stored(), before, "a wrong key changes nothing");
    open(&[&second, &first]).unwrap();
    open(&[&second]).unwrap();
    fs::remove_file(temp.path().join(DATA_KEY)).unwrap();
    assert!(matches!(open(&[&second]), Err(FolderError::NotEncrypted(_))));
}

#[test]
fn only_an_existing_folder_with_data_stays_accessible_to_other_users() {
    let temp = tempfile::tempdir().unwrap();
    let new = temp.path().join("new/data");
    let path = temp.path().join("empty");
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    drop(DataFolder::open(&new).unwrap());
    assert_eq!(mode(&new), 0o700);

    fs::create_dir(&path).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
    drop(DataFolder::open(&path).unwrap());
    assert_eq!(mode(&path), 0o750);
    assert!(!is_accessible_to_others(&path).unwrap());

    fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
    assert!(is_accessible_to_others(&path).unwrap());
    assert_eq!(mode(&path), 0o755);
}

#[test]
fn the_targets_of_symbolic_links_in_the_folder_are_not_changed() {
    let temp = tempfile::tempdir().unwrap();
    let foreign = temp.path().join("foreign");
    let data = temp.path().join("data");
    fs::write(&foreign, "contents").unwrap();
    let folder = DataFolder::open(&data).unwrap();
    symlink(&foreign, data.join("identity.yaml.next")).unwrap();
    folder.write_identity(&identity()).unwrap();
    assert_eq!(folder.identity().unwrap(), Some(identity()));
    drop(folder);
    fs::remove_file(data.join("lock")).unwrap();
    symlink(&foreign, data.join("lock")).unwrap();
    let error = DataFolder::open(&data).unwrap_err().to_string();
    assert!(error.contains("/lock in the data folder: "), "{error}");
    assert_eq!(fs::read_to_string(&foreign).unwrap(), "contents");
}

#[test]
fn an_invalid_folder_is_rejected_with_the_reason() {
    let temp = tempfile::tempdir().unwrap();
    let folder = DataFolder::open(temp.path()).unwrap();
    fs::create_dir(folder.log()).unwrap();
    assert!(matches!(folder.identity(), Err(FolderError::NoIdentity(_))));
    fs::write(temp.path().join(IDENTITY), "format: 3\nwhatever: true\n").unwrap();
    assert!(matches!(folder.identity(), Err(FolderError::OtherFormat { found: 3, .. })));
    fs::write(temp.path().join(IDENTITY), "format: 1\nnode: no\n").unwrap();
    assert!(matches!(folder.identity(), Err(FolderError::Damaged { .. })));
}

#[test]
fn the_data_of_a_removed_node_is_retired_and_later_deleted() {
    let temp = tempfile::tempdir().unwrap();
    let folder = DataFolder::open(temp.path()).unwrap();
    folder.write_identity(&identity()).unwrap();
    fs::create_dir(folder.log()).unwrap();
    fs::write(folder.log().join("x"), "y").unwrap();
    let path = folder.retire(&identity()).unwrap();
    assert_eq!(folder.identity().unwrap(), None);
    assert_eq!(fs::read_to_string(path.join("raft/x")).unwrap(), "y");
    let other = Identity { node: NodeId(Uuid::from_u128(9)), ..identity() };
    folder.write_identity(&other).unwrap();
    folder.retire(&other).unwrap();
    assert!(!path.exists(), "only the last one is kept");
    folder.delete_retired().unwrap().join().unwrap();
    assert!(folder.delete_retired().is_none());
    assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 1, "only the lock file must be left");
}
