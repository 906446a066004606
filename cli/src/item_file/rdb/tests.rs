use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use trilith_client::ContentKind;

use super::*;

/// Written by Redis 8.8, with almost every encoding.
const FILE: &[u8] = include_bytes!("fixtures/redis-8.8.rdb");
/// The same collections, written by `fixtures/write.sh`.
const REDIS_6: &[u8] = include_bytes!("fixtures/redis-6.2.rdb");
const REDIS_7: &[u8] = include_bytes!("fixtures/redis-7.0.rdb");
const VALKEY: &[u8] = include_bytes!("fixtures/valkey-9.1.rdb");
/// When the key `expired` in the file expires.
const NOW: Duration = Duration::from_millis(4_102_444_800_000);

fn read(file: &[u8], database: u64, from: Option<Position>) -> Vec<Result<(Position, FileItem), ReadError>> {
    let mut reader = match RdbReader::begin(file, database, from, || UNIX_EPOCH + NOW) {
        Ok(reader) => reader,
        Err(error) => return vec![Err(error)],
    };
    let mut found = Vec::new();
    while let Some(next) = reader.next_item().transpose() {
        let is_end = matches!(next, Err(ReadError::File { .. } | ReadError::Io(_)));
        found.push(next);
        if is_end {
            break;
        }
    }
    found
}

/// The error that ends the reading of a file.
fn fatal_error(file: &[u8]) -> Option<String> {
    match read(file, 0, None).pop() {
        Some(Err(error @ ReadError::File { .. })) => Some(error.to_string()),
        _ => None,
    }
}

/// The collections of a file by their keys: the type, and the words of each element.
fn collections(file: &[u8]) -> BTreeMap<String, String> {
    let items = read(file, 0, None).into_iter().filter_map(Result::ok).map(|(_, item)| item);
    let describe = |item: FileItem| {
        let mut elements: Vec<_> =
            item.part?.elements.iter().map(|element| describe_element(item.content, element)).collect();
        // The order in a hash table is random.
        if !matches!(item.content, ContentKind::List | ContentKind::Stream) {
            elements.sort();
        }
        Some((
            item.key.escape_ascii().to_string(),
            format!("{}: {}", item.content.name(), elements.join(", ")),
        ))
    };
    items.filter_map(describe).collect()
}

fn describe_element(content: ContentKind, element: &[Bytes]) -> String {
    let text = |word: &Bytes| match word.len() {
        64.. if word.iter().all(|byte| *byte == b'x') => format!("x*{}", word.len()),
        _ => word.escape_ascii().to_string(),
    };
    let mut words: Vec<_> = element.iter().map(text).collect();
    if content == ContentKind::SortedSet {
        words[1] = words[1].parse::<f64>().unwrap().to_string();
    } else if words[0] == "consumer" {
        // The time at which the file was written.
        assert_eq!(words.pop().unwrap().len(), 13);
    }
    words.join(" ")
}

#[test]
fn collections_are_read_in_the_encodings_of_each_version() {
    const MAX: u64 = u64::MAX;
    for file in [REDIS_6, REDIS_7, VALKEY] {
        // Redis 6 has neither a highest deleted id nor counts.
        let (ids, read, added) =
            if file == REDIS_6 { ("0-0 3".to_owned(), -1, 0) } else { (format!("{MAX}-1 5"), 3, 1) };
        let stream = format!(
            "stream: entry 1-5 f a, entry 3-0 g c h 4, entry {MAX}-0 f d, ids {MAX}-1 {ids}, \
             group group 3-0 {read}, consumer group ann, pending group 1-5 ann 1000 1, \
             pending group 3-0 ann 1000 1, consumer group bob, pending group 2-0 bob 2000 7, \
             group idle 3-0 -1, consumer idle eve"
        );
        let empty_stream = format!("stream: ids 7-7 0-0 {added}");
        let list = "list: 0, 12, 13, 127, 128, -1, -128, -129, 4095, -4096, 4096, -32768, 32768, -8388608, \
                    8388608, -2147483648, 2147483648, -9223372036854775808, 007, , \\xff\\x00, x*64, x*300, a, \
                    x*5000, x*16378, z";
        let expected = [
            ("hash:large", "hash: a 1, b 2, c 3"),
            ("hash:small", "hash: a \\xff, b 1"),
            ("list", list),
            ("set:16", "set: -1, 2"),
            ("set:32", "set: -70000, 2"),
            ("set:64", "set: -5000000000, 2"),
            ("set:large", "set: a, x*65"),
            ("set:small", "set: 1, a"),
            ("stream", stream.as_str()),
            ("stream:empty", empty_stream.as_str()),
            ("zset:large", "sorted_set: a -inf, b 0.1, c 3, d inf"),
            ("zset:small", "sorted_set: a -inf, b 0.1, c 3"),
        ];
        let mut found = collections(file);
        // Only in Valkey, its field has a TTL.
        assert_eq!(found.remove("expiring").is_none(), file == VALKEY);
        assert_eq!(
            found.iter().map(|(key, text)| (key.as_str(), text.as_str())).collect::<Vec<_>>(),
            expected
        );
        assert_eq!(fatal_error(file), None);
    }
    let ttls = read(VALKEY, 0, None).into_iter().filter_map(|found| found.ok()?.1.expires_at_ms);
    assert_eq!(ttls.collect::<Vec<_>>(), [4_102_444_801_500]);
}

#[test]
fn a_rejected_entry_of_redis_8_gets_a_consumer_without_a_name() {
    let stream = &collections(FILE)["stream"];
    assert!(stream.ends_with("consumer g c2, pending g 1-1  0 1"), "{stream}");
}

#[test]
fn the_encodings_of_old_versions_are_read() {
    let list = b"\x01\x01l\x02\x01b\x01a";
    let ziplist = b"\x0a\x01p\x0e\x0e\0\0\0\x0a\0\0\0\x01\0\0\x01a\xff";
    let scores = b"\x03\x01z\x02\x01a\x031.5\x01b\xff";
    let found = collections(&[&b"REDIS0004"[..], list, ziplist, scores, b"\xff"].concat());
    assert_eq!(
        found.into_values().collect::<Vec<_>>(),
        ["list: b, a", "list: a", "sorted_set: a 1.5, b -inf"]
    );
}

#[test]
fn an_empty_collection_is_left_out() {
    let found = read(b"REDIS0004\x02\x01e\x00\x02\x01s\x01\x01a\xff", 0, None);
    let keys =
        found.into_iter().map(|found| found.map(|(_, item)| item.key).map_err(|error| error.to_string()));
    assert_eq!(keys.collect::<Vec<_>>(), [Err("the key e: without elements".to_owned()), Ok("s".into())]);
}

#[test]
fn all_parts_of_a_collection_have_its_position() {
    let file = [&b"REDIS0004\x01\x01l\x47\xd1"[..], &b"\x01a".repeat(2_001), b"\xff"].concat();
    let parts = read(&file, 0, None).into_iter().map(Result::unwrap);
    let parts =
        parts.map(|(position, item)| (position.offset, item.has_more(), item.part.unwrap().elements.len()));
    assert_eq!(parts.collect::<Vec<_>>(), [(9, true, 1_000), (9, true, 1_000), (9, false, 1)]);
}

#[test]
fn a_dump_is_read_to_its_end() {
    let read = |dump: &[u8]| {
        let bytes = [dump, &[0; 10], b"next"].concat();
        let mut input = &bytes[..];
        let reader = DumpReader::begin(&mut input, dump.len() as u64 + 10, "k".into(), None);
        let item = reader.and_then(|mut reader| reader.next_part(&mut input).map_err(ReadError::Io));
        (item.map(|item| item.content).map_err(|error| error.to_string()), input == b"next")
    };
    assert_eq!(read(b"\x02\x01\x01a"), (Ok(ContentKind::Set), true));
    assert_eq!(read(b"\x18data"), (Err("the key k: of type hash with field TTLs".to_owned()), true));
    assert!(read(b"\x02\x01\x01amore").0.unwrap_err().contains("unknown format"));
}

#[test]
fn strings_are_read_and_some_keys_are_left_out() {
    let mut items = BTreeMap::new();
    let mut left_out = BTreeMap::<String, Vec<Bytes>>::new();
    for found in read(FILE, 0, None) {
        match found {
            Ok((_, item)) if item.part.is_some() => {}
            Ok((_, item)) => drop(items.insert(item.key, (item.value, item.expires_at_ms))),
            Err(ReadError::LeftOut { key, why }) => left_out.entry(why.to_string()).or_default().push(key),
            Err(error) => panic!("{error}"),
        }
    }
    let compressed = "abc".repeat(40) + &"x".repeat(300);
    let expected: [(&[u8], &[u8], Option<u64>); 8] = [
        (b"binary\xff\0", b"\0\xff\r\n", None),
        (b"compressed", compressed.as_bytes(), None),
        (b"int16", b"300", None),
        (b"int32", b"-70000", None),
        (b"int64", b"12345678901", None),
        (b"int8", b"-7", None),
        (b"lasting", b"v", Some(4_102_444_801_500)),
        (b"text", b"hello", None),
    ];
    let items: Vec<_> = items.iter().map(|(key, (value, ttl))| (&key[..], &value[..], *ttl)).collect();
    assert_eq!(items, expected);
    let counts: Vec<_> = left_out.iter().map(|(why, keys)| (why.as_str(), keys.len())).collect();
    let expected = [
        ("in database 3", 1),
        ("of type hash with field TTLs", 2),
        ("outside of the databases", 1),
        ("with an expired TTL", 1),
    ];
    assert_eq!(counts, expected);
}

#[test]
fn arrays_and_functions_are_named_and_skipped() {
    let functions = b"\xf5\x10#!lua name=lib\nx";
    let array = b"\x1c\x01a\x03\0\x03\x03\x02hi\x04\x01\x0c\0\0\0\0\0\0\0\x06\0\x04long";
    let with_cursor = b"\x1c\x01b\x02\x01\x01\0\x03\x01x\x01\x03\x01y";
    let found = read(&[&b"REDIS0004"[..], functions, array, with_cursor, b"\xff"].concat(), 0, None);
    let named = found.into_iter().map(|found| match found {
        Err(ReadError::LeftOut { key, why }) => format!("{} {why}", key.escape_ascii()),
        other => panic!("{other:?}"),
    });
    let expected =
        ["the functions of #!lua name=lib outside of the databases", "a of type array", "b of type array"];
    assert_eq!(named.collect::<Vec<_>>(), expected);
}

#[test]
fn a_written_file_has_the_items_that_were_read() {
    let mut writer = crate::item_file::FileFormat::Rdb.writer(0);
    let mut file = Vec::new();
    writer.begin(&mut file);
    read(VALKEY, 0, None).into_iter().flatten().for_each(|(_, item)| writer.write(&item, &mut file));
    writer.finish(&mut file);
    assert_eq!(fatal_error(&file), None);
    assert_eq!(collections(&file), collections(VALKEY));
}

#[test]
fn another_database_can_be_read() {
    assert_eq!(crate::item_file::databases_of_rdb(FILE).unwrap(), [0, 3]);
    let items: Vec<_> = read(FILE, 3, None).into_iter().filter_map(Result::ok).collect();
    assert_eq!(items.iter().map(|(_, item)| &item.key[..]).collect::<Vec<_>>(), [b"other"]);
}

#[test]
fn reading_resumes_at_every_key() {
    let all: Vec<_> = read(FILE, 0, None).into_iter().filter_map(Result::ok).collect();
    for (at, (position, _)) in all.iter().enumerate() {
        let rest: Vec<_> = read(FILE, 0, Some(*position)).into_iter().filter_map(Result::ok).collect();
        assert_eq!(rest, all[at..]);
    }
}

#[test]
fn truncated_damaged_and_other_files_are_rejected() {
    assert_eq!(fatal_error(FILE), None);
    for length in 0..FILE.len() {
        let error = fatal_error(&FILE[..length]);
        assert!(error.as_ref().is_some_and(|error| error.contains("truncated")), "{length}: {error:?}");
    }
    // Behind the version, which the checksum covers too, but which may be any number.
    for at in 9..FILE.len() {
        let mut damaged = FILE.to_vec();
        damaged[at] ^= 0x04;
        assert!(fatal_error(&damaged).is_some(), "byte {at}");
    }
    assert!(fatal_error(b"{\"key\":\"k\"}").unwrap().contains("not an RDB file"));
    let unknown = fatal_error(b"REDIS0099\x63\x01k").unwrap();
    assert!(unknown.contains("type 99") && unknown.contains("running server"), "{unknown}");
}

#[test]
fn a_value_that_is_too_large_is_skipped() {
    let large = vec![b'v'; crate::item_file::MAX_ITEM_BYTES + 1];
    let length = (large.len() as u32).to_be_bytes();
    let file = [&b"REDIS0011\0\x03big\x80"[..], &length[..], &large, b"\0\x01k\x01v\xff", &[0; 8]].concat();
    let found = read(&file, 0, None);
    let [Err(error @ ReadError::Item { .. }), Ok((_, item))] = &found[..] else { panic!("{}", found.len()) };
    assert!(error.to_string().starts_with("byte 9: the key big: "), "{error}");
    assert_eq!(item.value, "v");
}

proptest! {
    #[test]
    fn arbitrary_contents_do_not_panic(
        start in 9..FILE.len(),
        bytes in prop::collection::vec(any::<u8>(), 0..300),
    ) {
        read(&[&FILE[..start], &bytes].concat(), 0, None);
    }

    #[test]
    fn changed_collections_do_not_panic(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        for file in [REDIS_6, REDIS_7, VALKEY] {
            let mut changed = file.to_vec();
            changed[at.index(file.len())] = byte;
            read(&changed, 0, None);
        }
    }
}
