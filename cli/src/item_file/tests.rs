//! Round trips of items through every format.

use std::io::{Cursor, Write as _};

use proptest::prelude::*;

use super::*;

const FORMATS: [FileFormat; 3] = [FileFormat::Jsonl, FileFormat::Csv, FileFormat::Binary];

/// Values that are JSON, or almost.
static JSON: [&str; 9] = [
    "{\"b\":1}",
    " {\"b\":1}",
    "{\n}",
    "\"paid\"",
    "\"\\ud800\"",
    "[1.10, 1e400]",
    "null",
    "-0",
    "{\"b\":1}}",
];

fn any_item() -> impl Strategy<Value = FileItem> {
    let bytes = || {
        prop_oneof![
            prop::collection::vec(any::<u8>(), 0..40),
            "[a-z,\"\r\n\\\\ä€\u{1}]{0,40}".prop_map(String::into_bytes),
            prop::sample::select(&JSON[..]).prop_map(|json| json.as_bytes().to_vec()),
            "[\\[\\]0 \n]{0,4}".prop_map(String::into_bytes),
        ]
    };
    let content = prop_oneof![Just(ContentKind::Bytes), Just(ContentKind::Text), Just(ContentKind::Json)];
    (bytes(), bytes(), content, prop::option::of(0..u64::from(u32::MAX))).prop_map(
        |(mut key, value, content, ttl_ms)| {
            key.push(b'k');
            FileItem {
                key: key.into(),
                value: value.into(),
                content,
                ttl_ms,
                expires_at_ms: None,
                part: None,
            }
        },
    )
}

fn any_part() -> impl Strategy<Value = FileItem> {
    let word = prop_oneof![prop::collection::vec(any::<u8>(), 0..4), ".{0,4}".prop_map(String::into_bytes)];
    let elements = prop::collection::vec(prop::collection::vec(word.prop_map(Bytes::from), 0..4), 1..4);
    (any_item(), 0..COLLECTION_TYPES.len(), 0..3_u64, any::<bool>(), elements).prop_map(
        |(item, kind, number, has_more, elements)| FileItem {
            value: Bytes::new(),
            content: COLLECTION_TYPES[kind].0,
            part: Some(Part { number, has_more, elements }),
            ..item
        },
    )
}

fn written(format: FileFormat, items: &[FileItem], pauses: usize) -> Vec<u8> {
    let mut writer = format.writer(0);
    let mut out = Vec::new();
    writer.begin(&mut out);
    for (at, item) in items.iter().enumerate() {
        writer.write(item, &mut out);
        if at % pauses == 0 {
            writer.flush(&mut out);
        }
    }
    writer.finish(&mut out);
    out
}

fn all_of(mut reader: Box<dyn ItemReader>) -> Vec<(Position, FileItem)> {
    std::iter::from_fn(|| reader.next_item().unwrap()).collect()
}

proptest! {
    #[test]
    fn written_items_are_read_back(items in prop::collection::vec(any_item(), 0..20), pauses in 1..9_usize) {
        for format in FORMATS {
            let file = written(format, &items, pauses);
            let found = all_of(format.read_stream(Cursor::new(file), &Selection::default()).unwrap());
            let found: Vec<_> = found.into_iter().map(|(_, item)| item).collect();
            prop_assert_eq!(&found, &items, "{:?}", format);
        }
    }

    #[test]
    fn written_parts_are_read_back(items in prop::collection::vec(any_part(), 0..9), pauses in 1..9_usize) {
        for format in FORMATS.into_iter().filter(|format| format.holds_collections()) {
            let found = all_of(format.read_stream(Cursor::new(written(format, &items, pauses)), &Selection::default()).unwrap());
            let found: Vec<_> = found.into_iter().map(|(_, item)| item).collect();
            prop_assert_eq!(&found, &items, "{:?}", format);
        }
    }

    #[test]
    fn reading_resumes_at_every_position(items in prop::collection::vec(any_item(), 1..12), pauses in 1..4_usize) {
        for format in FORMATS {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(&written(format, &items, pauses)).unwrap();
            let read = |from| all_of(format.read_file(file.try_clone().unwrap(), from, &Selection::default()).unwrap());
            for (position, _) in read(None) {
                let rest = read(Some(position));
                let first = items.len() - rest.len();
                let rest: Vec<_> = rest.into_iter().map(|(_, item)| item).collect();
                prop_assert_eq!(&rest[..], &items[first..], "{:?} {:?}", format, position);
                prop_assert!(format != FileFormat::Binary || position.number == first as u64);
            }
        }
    }

    #[test]
    fn arbitrary_input_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        for format in FORMATS {
            let Ok(mut reader) = format.read_stream(Cursor::new(bytes.clone()), &Selection::default()) else { continue };
            for _ in 0..300 {
                match reader.next_item() {
                    Ok(None) | Err(ReadError::File { .. } | ReadError::Io(_)) => break,
                    Ok(Some(_)) | Err(ReadError::Item { .. } | ReadError::LeftOut { .. }) => {}
                }
            }
        }
    }
}

#[test]
fn the_extension_determines_the_format() {
    for (name, format) in [
        ("a.jsonl", Some(FileFormat::Jsonl)),
        ("a.b.ndjson", Some(FileFormat::Jsonl)),
        ("/x/a.csv", Some(FileFormat::Csv)),
        ("a.trilith", Some(FileFormat::Binary)),
        ("a.txt", None),
        ("-", Some(FileFormat::Jsonl)),
    ] {
        assert_eq!(FileFormat::from_extension(Path::new(name)), format, "{name}");
    }
}
