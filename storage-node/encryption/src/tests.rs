use std::fs;
use std::io::{Read as _, Write as _};
use std::path::Path;

use aes::Aes256;
use aes::cipher::KeyInit as _;
use rocksdb::{DB, IngestExternalFileOptions, Options, SstFileWriter};

use crate::{Cipher, DataFile, KeyError, NONCE_BYTES, OpenedKey, UserKeys};

const FIRST: &str = "first key, which is long enough for this test";
const SECOND: &str = "second key, which is long enough for this test";
const MARK: &[u8] = b"marked-7d1f";
/// The beginning of RocksDB's info log, which has keys only in hexadecimal.
const INFO_LOG: &[u8] = b"RocksDB version";

fn keys(lines: &[&str]) -> UserKeys {
    UserKeys::parse(lines.join("\n").as_bytes()).unwrap()
}

fn cipher() -> Cipher {
    OpenedKey::create(&keys(&[FIRST])).unwrap().cipher
}

fn contains_mark(file: &Path) -> bool {
    let bytes = fs::read(file).unwrap();
    [MARK, INFO_LOG].iter().any(|text| bytes.windows(text.len()).any(|part| part == *text))
}

fn files_with_mark(folder: &Path) -> Vec<String> {
    let files = fs::read_dir(folder).unwrap().map(|item| item.unwrap().path());
    let files = files.filter(|file| contains_mark(file));
    files.map(|file| file.file_name().unwrap().display().to_string()).collect()
}

/// From NIST SP 800-38A, F.5.5.
#[test]
fn the_cipher_is_aes_256_in_counter_mode() {
    let hex = |text: &str| -> Vec<u8> {
        (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
    };
    let key = hex("603deb1015ca71be2b73aef0857d77811f352c073b6108d72d9810a30914dff4");
    let key = Aes256::new_from_slice(&key).unwrap();
    let nonce = hex("f0f1f2f3f4f5f6f7f8f9fafbfcfdfeff").try_into().unwrap();
    let plain = hex("6bc1bee22e409f96e93d7e117393172aae2d8a571e03ac9c9eb76fac45af8e51");
    let encrypted = hex("601ec313775789a5b7a7f504bbf3d228f443e3ca4d62b59aca84e990cacaf5c5");
    for begin in 0..plain.len() {
        let mut part = plain[begin..].to_vec();
        crate::cipher::apply(&key, &nonce, begin as u64, &mut part);
        assert_eq!(part, encrypted[begin..], "from byte {begin}");
    }
}

#[test]
fn records_have_their_own_keystream() {
    let cipher = cipher();
    let encrypt = || {
        let mut record = [&[0; NONCE_BYTES], MARK].concat();
        cipher.encrypt_record(&mut record).unwrap();
        record
    };
    let one = encrypt();
    let other = encrypt();
    assert_ne!(one[NONCE_BYTES..], other[NONCE_BYTES..]);
    assert_eq!(cipher.decrypt_record(&one).unwrap(), MARK);
    assert_eq!(cipher.decrypt_record(&one[..NONCE_BYTES - 1]), None);
}

#[test]
fn a_file_is_encrypted_and_can_be_read() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("file");
    let contents = MARK.repeat(200_000);
    for cipher in [None, Some(cipher())] {
        let mut file = DataFile::create(&path, cipher.as_ref()).unwrap();
        contents.chunks(1_500_001).for_each(|part| file.write_all(part).unwrap());
        assert_eq!(contains_mark(&path), cipher.is_none());
        let mut read = Vec::new();
        DataFile::open(&path, cipher.as_ref()).unwrap().read_to_end(&mut read).unwrap();
        assert!(read == contents);
        fs::remove_file(&path).unwrap();
    }
}

#[test]
fn a_plain_file_is_rejected_unless_it_has_no_contents() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("file");
    let cipher = cipher();
    for (length, is_valid) in [(0, true), (10, true), (4096, true), (4097, false)] {
        fs::write(&path, vec![0; length]).unwrap();
        let opened = DataFile::open(&path, Some(&cipher));
        assert_eq!(opened.is_ok(), is_valid, "{length} bytes");
        assert!(opened.is_err() || opened.unwrap().read(&mut [0; 10]).unwrap() == 0);
    }
}

#[test]
fn a_new_key_of_the_user_opens_the_same_data() {
    let created = OpenedKey::create(&keys(&[FIRST])).unwrap();
    let stored = created.unsaved.unwrap();
    let mut record = [&[0; NONCE_BYTES], MARK].concat();
    created.cipher.encrypt_record(&mut record).unwrap();
    let wrong = OpenedKey::open(&stored, &keys(&[SECOND]));
    assert!(matches!(wrong, Err(KeyError::Wrong)));
    assert!(OpenedKey::open(&stored, &keys(&[FIRST, SECOND])).unwrap().unsaved.is_none());
    let changed = OpenedKey::open(&stored, &keys(&[SECOND, FIRST])).unwrap().unsaved.unwrap();
    let opened = OpenedKey::open(&changed, &keys(&[SECOND])).unwrap();
    assert_eq!(opened.cipher.decrypt_record(&record).unwrap(), MARK);
    assert!(matches!(OpenedKey::open(&changed, &keys(&[FIRST])), Err(KeyError::Wrong)));
    for length in 0..changed.len() {
        assert!(OpenedKey::open(&changed[..length], &keys(&[SECOND])).is_err());
    }
}

#[test]
fn short_keys_are_rejected() {
    for text in ["", "\n\n", "password", &format!("{FIRST}\npassword")] {
        assert!(matches!(UserKeys::parse(text.as_bytes()), Err(KeyError::Weak)), "{text:?}");
    }
    let with_spaces = format!("\n {FIRST} \r\n");
    let stored = OpenedKey::create(&keys(&[FIRST])).unwrap().unsaved.unwrap();
    assert!(OpenedKey::open(&stored, &UserKeys::parse(with_spaces.as_bytes()).unwrap()).is_ok());
}

/// Writes the mark as key and value: to the write-ahead file, an SST file and an ingested file.
fn fill(folder: &Path, options: &Options) {
    let db = DB::open(options, folder).unwrap();
    db.put(MARK, MARK).unwrap();
    db.flush().unwrap();
    db.compact_range(Some(MARK), Some([MARK, b"z"].concat()));
    let file = folder.join("new");
    let mut writer = SstFileWriter::create(options);
    writer.open(&file).unwrap();
    writer.put([MARK, b"2"].concat(), MARK).unwrap();
    writer.finish().unwrap();
    let mut moved = IngestExternalFileOptions::default();
    moved.set_move_files(true);
    db.ingest_external_file_opts(&moved, vec![file]).unwrap();
    db.put([MARK, b"3"].concat(), MARK).unwrap();
}

#[test]
fn a_database_has_no_plain_data_in_any_file() {
    let plain = tempfile::tempdir().unwrap();
    let encrypted = tempfile::tempdir().unwrap();
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_compression_type(rocksdb::DBCompressionType::None);
    fill(plain.path(), &options);
    let found = files_with_mark(plain.path());
    for expected in [".log", ".sst", "MANIFEST", "LOG"] {
        assert!(found.iter().any(|name| name.contains(expected)), "{expected} is not in {found:?}");
    }
    options.set_env(&cipher().env());
    fill(encrypted.path(), &options);
    assert_eq!(files_with_mark(encrypted.path()), Vec::<String>::new());

    let db = DB::open(&options, encrypted.path()).unwrap();
    for end in [&b""[..], b"2", b"3"] {
        assert_eq!(db.get([MARK, end].concat()).unwrap().unwrap(), MARK);
    }
    drop(db);
    options.set_env(&cipher().env());
    assert!(DB::open(&options, encrypted.path()).is_err(), "another key opens the database");
}
