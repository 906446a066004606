//! Files for `trilith import` and `trilith batch`. The items of a file must stay the same when they
//! are written in any format and read again.

use std::io::Cursor;

use cli::commands::batch::line;
use cli::item_file::{FileFormat, FileItem, ReadError};

const FORMATS: [FileFormat; 3] = [FileFormat::Jsonl, FileFormat::Csv, FileFormat::Binary];

pub fn run(file: &[u8]) {
    for line in file.split(|byte| *byte == b'\n') {
        let _ = line::parse_line(line);
    }
    for format in FORMATS {
        let items = read(format, file.to_vec());
        for format in FORMATS {
            let (mut writer, mut out) = (format.writer(0), Vec::new());
            writer.begin(&mut out);
            items.iter().for_each(|item| writer.write(item, &mut out));
            writer.finish(&mut out);
            assert_eq!(read(format, out), items);
        }
    }
}

/// Returns the items up to the first error that ends the reading of the file.
fn read(format: FileFormat, file: Vec<u8>) -> Vec<FileItem> {
    let Ok(mut reader) = format.read_stream(Cursor::new(file), None) else { return Vec::new() };
    let mut items = Vec::new();
    loop {
        match reader.next_item() {
            Ok(Some((_, item))) => items.push(item),
            Err(ReadError::Item { .. } | ReadError::LeftOut { .. }) => {}
            Ok(None) | Err(ReadError::File { .. } | ReadError::Io(_)) => return items,
        }
    }
}
