//! Files for `trilith import` and `trilith batch`. The items of a file must stay the same when they
//! are written in any format and read again.

use std::io::Cursor;

use cli::commands::batch::line;
use cli::item_file::{FileFormat, FileItem, ItemReader, ReadError, Selection};

const FORMATS: [FileFormat; 3] = [FileFormat::Jsonl, FileFormat::Csv, FileFormat::Binary];
/// A short RDB file can have gigabytes of elements.
const MAX_RDB_ITEMS: usize = 30;

pub fn run(file: &[u8]) {
    for line in file.split(|byte| *byte == b'\n') {
        let _ = line::parse_line(line);
    }
    let rdb = items_of(
        FileFormat::Rdb.read_stream(Cursor::new(file.to_vec()), &Selection::default()),
        MAX_RDB_ITEMS,
    );
    for items in FORMATS.map(|format| read(format, file.to_vec())).into_iter().chain([rdb]) {
        let has_parts = items.iter().any(|item| item.part.is_some());
        for format in FORMATS.into_iter().filter(|format| format.holds_collections() || !has_parts) {
            let mut writer = format.writer(0);
            let mut out = Vec::new();
            writer.begin(&mut out);
            items.iter().for_each(|item| writer.write(item, &mut out));
            writer.finish(&mut out);
            assert_eq!(read(format, out), items);
        }
    }
}

fn read(format: FileFormat, file: Vec<u8>) -> Vec<FileItem> {
    items_of(format.read_stream(Cursor::new(file), &Selection::default()), usize::MAX)
}

/// Returns the items up to the first error that ends the reading of the file, or up to a number of attempts.
fn items_of(reader: Result<Box<dyn ItemReader>, ReadError>, attempts: usize) -> Vec<FileItem> {
    let Ok(mut reader) = reader else { return Vec::new() };
    let mut items = Vec::new();
    for _ in 0..attempts {
        match reader.next_item() {
            // Only RDB has deadlines.
            Ok(Some((_, item))) => items.push(FileItem { expires_at_ms: None, ..item }),
            Err(ReadError::Item { .. } | ReadError::LeftOut { .. }) => {}
            Ok(None) | Err(ReadError::File { .. } | ReadError::Io(_)) => break,
        }
    }
    items
}
