//! The CSV format: a header with the names of the columns, then one record per item.

use std::borrow::Cow;
use std::io::{self, BufRead, Seek, SeekFrom};

use serde::Serializer as _;
use trilith_client::ContentKind;

use super::csv_record::{CsvRecord, RecordState, write_field};
use super::lines::{Line, Lines};
use super::position::{Location, Position, ReadError};
use super::{FileItem, ItemReader, ItemWriter, MAX_TEXT_BYTES};
use crate::duration::parse_duration;
use crate::json::{self, Encoding};

const HEADER: &[u8] = b"key,value,ttl,content,key_encoding,value_encoding\r\n";
/// Some programs write this before UTF-8 text.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A reader of the CSV format.
#[derive(Debug)]
pub struct CsvReader<R> {
    lines: Lines<R>,
    columns: Columns,
    record: CsvRecord,
}

/// A writer of the CSV format.
#[derive(Debug)]
pub struct CsvWriter;

/// The columns of a file that another program has written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChosenColumns {
    pub key: String,
    /// The column with the value. `None`: the value is a JSON object of all columns.
    pub value: Option<String>,
}

/// The positions of the columns in a record.
#[derive(Debug, Default)]
struct Columns {
    key: Option<usize>,
    value: Option<usize>,
    ttl: Option<usize>,
    content: Option<usize>,
    key_encoding: Option<usize>,
    value_encoding: Option<usize>,
    /// The names of all columns, if the value is a JSON object of them.
    names: Option<Vec<String>>,
    /// The number of columns. `None` until the header is read.
    count: Option<usize>,
}

impl<R: BufRead> CsvReader<R> {
    /// Reads the header at the beginning of an input.
    pub fn begin(input: R, chosen: Option<&ChosenColumns>) -> Result<Self, ReadError> {
        let lines = Lines::at(input, Position::FIRST);
        let mut reader = Self { lines, columns: Columns::default(), record: CsvRecord::default() };
        let at = Location::Line(1);
        let invalid = |why: String| ReadError::File { at, why };
        match reader.read_record(u64::MAX) {
            Ok(Some(_)) => {
                let columns = match chosen {
                    Some(chosen) => Columns::choose(&reader.record, chosen),
                    None => Columns::of(&reader.record),
                };
                reader.columns = columns.map_err(invalid)?;
            }
            Ok(None) => {
                return Err(invalid(
                    "the header is missing: write for example key,value in the first line".to_owned(),
                ));
            }
            Err(ReadError::Item { why, .. }) => return Err(invalid(format!("invalid header: {why}"))),
            Err(fault) => return Err(fault),
        }
        Ok(reader)
    }

    /// Reads the next record, skips empty lines, and returns the position of the record. Returns
    /// `None` at the end of the file, or if the next record does not begin before the line
    /// `before`.
    fn read_record(&mut self, before: u64) -> Result<Option<Position>, ReadError> {
        self.record.clear();
        let mut begun = None;
        loop {
            let position = self.lines.position();
            let line = position.number;
            if line >= before && !self.record.is_open() {
                return Ok(None);
            }
            let begin = *begun.get_or_insert(position);
            let first = begin.number;
            let at = Location::Line(first);
            // An unclosed quote swallows the lines after it, which may be complete items.
            let invalid = |last: u64, why: &str| match last > first {
                true => ReadError::File { at, why: format!("{why}; the record extends to line {last}") },
                false => ReadError::Item { at, why: why.to_owned() },
            };
            let at_beginning = position.offset == 0;
            match self.lines.next_line()? {
                Line::End if self.record.is_open() => {
                    return Err(invalid(line - 1, "a quoted field is not closed"));
                }
                Line::End => return Ok(None),
                Line::TooLong => return Err(invalid(line, "the record is longer than the largest item")),
                Line::Text(b"\n" | b"\r\n") if !self.record.is_open() => begun = None,
                Line::Text(text) => {
                    let mark = if at_beginning { BYTE_ORDER_MARK } else { b"" };
                    let text = text.strip_prefix(mark).unwrap_or(text);
                    if self.record.parse_line(text).map_err(|why| invalid(line, why))?
                        == RecordState::Complete
                    {
                        let expected = self.columns.count.unwrap_or(self.record.fields());
                        if self.record.fields() != expected {
                            let why = format!(
                                "the record has {} fields, but the header has {expected}",
                                self.record.fields()
                            );
                            return Err(invalid(line, &why));
                        }
                        return Ok(Some(begin));
                    }
                    if self.record.len() > MAX_TEXT_BYTES {
                        return Err(invalid(
                            line,
                            "the record is longer than the largest item: is a quote not closed?",
                        ));
                    }
                }
            }
        }
    }
}

impl<R: BufRead + Seek> CsvReader<R> {
    /// Moves the reader to a position after the header.
    pub fn seek_to(&mut self, position: Position) -> io::Result<()> {
        if position.offset > 0 {
            self.lines.set_position(position).seek(SeekFrom::Start(position.offset))?;
        }
        Ok(())
    }
}

impl<R: BufRead + Send> ItemReader for CsvReader<R> {
    fn next_item(&mut self) -> Result<Option<(Position, FileItem)>, ReadError> {
        let Some(position) = self.read_record(u64::MAX)? else { return Ok(None) };
        let at = Location::Line(position.number);
        let item = self.columns.item(&self.record).map_err(|why| ReadError::Item { at, why })?;
        Ok(Some((position, item)))
    }

    fn position(&self) -> Position {
        self.lines.position()
    }

    fn skip_to_line(&mut self, line: u64) -> Result<(), ReadError> {
        // Skip whole records: a line can be a part of a value.
        loop {
            match self.read_record(line) {
                Ok(Some(_)) | Err(ReadError::Item { .. }) => {}
                Ok(None) => return Ok(()),
                // The user has seen this error and resumes after it with --from-line.
                Err(ReadError::File { .. }) if self.lines.position().number <= line => {}
                Err(fault) => return Err(fault),
            }
        }
    }
}

impl Columns {
    fn of(header: &CsvRecord) -> Result<Self, String> {
        let mut columns = Self { count: Some(header.fields()), ..Self::default() };
        for at in 0..header.fields() {
            let name = String::from_utf8_lossy(header.field(at).unwrap_or_default());
            let column = match name.as_ref() {
                "key" => &mut columns.key,
                "value" => &mut columns.value,
                "ttl" => &mut columns.ttl,
                "content" => &mut columns.content,
                "key_encoding" => &mut columns.key_encoding,
                "value_encoding" => &mut columns.value_encoding,
                _ => {
                    return Err(format!(
                        "unknown column {name:?}: the columns are key, value, ttl, content, \
                         key_encoding and value_encoding. For other columns, use --key COLUMN"
                    ));
                }
            };
            if column.replace(at).is_some() {
                return Err(format!("the column {name:?} is listed twice"));
            }
        }
        if columns.key.is_none() || columns.value.is_none() {
            return Err("the columns `key` and `value` are required".to_owned());
        }
        Ok(columns)
    }

    /// Finds the chosen columns in the header of another program.
    fn choose(header: &CsvRecord, chosen: &ChosenColumns) -> Result<Self, String> {
        let names = (0..header.fields()).map(|at| utf8(header, at)).collect::<Result<Vec<_>, _>>()?;
        let position = |wanted: &str| {
            let mut found = names.iter().enumerate().filter(|(_, name)| **name == wanted);
            match (found.next(), found.next()) {
                (Some((at, _)), None) => Ok(at),
                (Some(_), Some(_)) => Err(format!("the column {wanted:?} is listed twice")),
                (None, _) => {
                    Err(format!("there is no column {wanted:?}: the columns are {}", names.join(", ")))
                }
            }
        };
        let key = Some(position(&chosen.key)?);
        let (value, members) = match &chosen.value {
            Some(value) => (Some(position(value)?), None),
            None => {
                names.iter().try_for_each(|name| position(name).map(drop))?;
                (None, Some(names.iter().map(|name| (*name).to_owned()).collect()))
            }
        };
        Ok(Self { key, value, names: members, count: Some(names.len()), ..Self::default() })
    }

    fn item(&self, record: &CsvRecord) -> Result<FileItem, String> {
        let field = |column: Option<usize>| column.and_then(|at| record.field(at)).unwrap_or_default();
        let word = |column: Option<usize>, what: &str| {
            std::str::from_utf8(field(column)).map_err(|_| format!("the {what} is not UTF-8"))
        };
        let text = |column: Option<usize>, encoding: Option<usize>, what: &str| {
            match Encoding::from_name(word(encoding, "encoding")?)? {
                // Files of other programs can have any bytes in a field without an encoding.
                Encoding::Text => Ok(bytes::Bytes::copy_from_slice(field(column))),
                encoding => encoding.decode(what, Cow::Borrowed(word(column, what)?)),
            }
        };
        let key = text(self.key, self.key_encoding, "key")?;
        let (value, implied) = match &self.names {
            Some(names) => (json_object(names, record)?.into(), ContentKind::Json),
            None => (text(self.value, self.value_encoding, "value")?, ContentKind::Bytes),
        };
        let ttl_ms = match word(self.ttl, "ttl")? {
            "" => None,
            "0ms" => Some(0),
            ttl => Some(parse_duration(ttl)?.as_millis() as u64),
        };
        let content = match word(self.content, "content")? {
            "" => implied,
            name => json::parse_content(name)?,
        };
        FileItem { key, value, content, ttl_ms, expires_at_ms: None, part: None }.validated()
    }
}

/// A record as a JSON object of strings, in the order of the columns.
fn json_object(names: &[String], record: &CsvRecord) -> Result<Vec<u8>, String> {
    let members = names.iter().enumerate().map(|(at, name)| utf8(record, at).map(|field| (name, field)));
    let members = members.collect::<Result<Vec<_>, _>>()?;
    let mut object = Vec::new();
    let written = serde_json::Serializer::new(&mut object).collect_map(members);
    written.map_err(|error| error.to_string())?;
    Ok(object)
}

fn utf8(record: &CsvRecord, at: usize) -> Result<&str, String> {
    let field = record.field(at).unwrap_or_default();
    std::str::from_utf8(field).map_err(|_| format!("field {} is not UTF-8", at + 1))
}

impl ItemWriter for CsvWriter {
    fn begin(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(HEADER);
    }

    fn write(&mut self, item: &FileItem, out: &mut Vec<u8>) {
        let (key, key_encoding) = Encoding::encode(&item.key);
        let (value, value_encoding) = Encoding::encode(&item.value);
        let ttl = item.ttl_ms.map_or_default(|ttl| format!("{ttl}ms"));
        let content = match item.content {
            ContentKind::Bytes => "",
            content => content.name(),
        };
        write_field(key.as_bytes(), out);
        out.push(b',');
        write_field(value.as_bytes(), out);
        for word in [&ttl, content, key_encoding.name_unless_text(), value_encoding.name_unless_text()] {
            out.push(b',');
            out.extend_from_slice(word.as_bytes());
        }
        out.extend_from_slice(b"\r\n");
    }

    fn flush(&mut self, _out: &mut Vec<u8>) {}

    fn finish(&mut self, _out: &mut Vec<u8>) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<Result<FileItem, String>>, String> {
        read_columns(text, None)
    }

    fn read_columns(
        text: &str,
        chosen: Option<&ChosenColumns>,
    ) -> Result<Vec<Result<FileItem, String>>, String> {
        let mut reader = CsvReader::begin(io::Cursor::new(text.as_bytes().to_vec()), chosen)
            .map_err(|fault| fault.to_string())?;
        let next = std::iter::from_fn(move || reader.next_item().transpose());
        Ok(next.map(|found| found.map(|(_, item)| item).map_err(|fault| fault.to_string())).collect())
    }

    #[test]
    fn columns_can_be_in_any_order() {
        let found = read("\u{feff}value,ttl,key,content\n\"a\nb\",1h,k,json\n\nplain,,l,\n").unwrap();
        let first = FileItem {
            expires_at_ms: None,
            key: "k".into(),
            value: "a\nb".into(),
            content: ContentKind::Json,
            ttl_ms: Some(3_600_000),
            part: None,
        };
        let second = FileItem { key: "l".into(), value: "plain".into(), ..FileItem::default() };
        assert_eq!(found, [Ok(first), Ok(second)]);
    }

    #[test]
    fn columns_of_other_programs_can_be_chosen() {
        let text = "\u{feff}name,id,e-mail\r\n\"Smith, \"\"J\"\"\",7,\r\n";
        let chosen = |key: &str, value: Option<&str>| {
            let chosen = ChosenColumns { key: key.to_owned(), value: value.map(str::to_owned) };
            read_columns(text, Some(&chosen))
        };
        let object = r#"{"name":"Smith, \"J\"","id":"7","e-mail":""}"#;
        let json = FileItem {
            key: "7".into(),
            value: object.into(),
            content: ContentKind::Json,
            ..FileItem::default()
        };
        assert_eq!(chosen("id", None).unwrap(), [Ok(json)]);
        let name = FileItem { key: "7".into(), value: "Smith, \"J\"".into(), ..FileItem::default() };
        assert_eq!(chosen("id", Some("name")).unwrap(), [Ok(name)]);
        assert!(chosen("e-mail", None).unwrap()[0].clone().unwrap_err().contains("the key is empty"));
        assert!(chosen("mail", None).unwrap_err().contains("the columns are name, id, e-mail"));
        let twice = ChosenColumns { key: "id".to_owned(), value: None };
        assert!(read_columns("id,a,a\n", Some(&twice)).unwrap_err().contains("\"a\" is listed twice"));
    }

    #[test]
    fn an_invalid_header_is_rejected() {
        for (header, part) in [
            ("", "header is missing"),
            ("key\n", "are required"),
            ("key,value,vlaue\n", "\"vlaue\""),
            ("key,value,key\n", "twice"),
            ("key,va\"lue\n", "invalid header"),
        ] {
            let error = read(header).unwrap_err();
            assert!(error.contains(part), "{header}: {error}");
        }
    }

    #[test]
    fn an_invalid_record_is_reported_and_the_next_is_read() {
        for (record, part) in [
            ("k", "line 2: the record has 1 fields"),
            ("k,v,", "3 fields"),
            (",v", "key is empty"),
            ("k,v\"", "line 2: a quote in a field"),
        ] {
            let found = read(&format!("key,value\n{record}\nk,v\n")).unwrap();
            assert!(found[0].clone().unwrap_err().contains(part), "{record}: {found:?}");
            assert!(found[1].is_ok() && found.len() == 2, "{record}: {found:?}");
        }
    }

    #[test]
    fn an_unclosed_quote_does_not_drop_the_lines_after_it() {
        let fault = |text: &str| {
            let mut reader = CsvReader::begin(io::Cursor::new(text.as_bytes().to_vec()), None).unwrap();
            assert!(reader.next_item().is_ok(), "{text}");
            reader.next_item().unwrap_err()
        };
        let stops_reading = |fault: &ReadError| matches!(fault, ReadError::File { .. });
        let found = fault("key,value\na,\"1\n2\"\nk,\"v\nk,v\n");
        let message = found.to_string();
        assert!(
            stops_reading(&found) && message.starts_with("line 4: a quoted field is not closed"),
            "{message}"
        );
        let found = fault("key,value\na,1\nk,\"v\nk,\"v\"\n");
        assert!(stops_reading(&found), "{found}");
        // The opening quote of a later value closes the field.
        let found = fault("key,value,ttl\na,1,\nb,\"2,\nc,3,\nd,\"\n4\",\n");
        assert!(stops_reading(&found) && found.to_string().contains("2 fields"), "{found}");
        // No lines follow.
        let found = fault("key,value\na,1\nk,\"v\n");
        assert!(!stops_reading(&found), "{found}");
    }

    #[test]
    fn reading_resumes_at_a_position() {
        let text = "key,value\na,\"1\n2\"\nb,2\n";
        let mut reader = CsvReader::begin(io::Cursor::new(text), None).unwrap();
        reader.next_item().unwrap();
        let position = reader.position();
        assert_eq!(position, Position { offset: 18, number: 4 });
        let mut again = CsvReader::begin(io::Cursor::new(text), None).unwrap();
        again.seek_to(position).unwrap();
        assert_eq!(again.next_item().unwrap().unwrap().1.key, "b");
    }

    #[test]
    fn skipping_to_a_line_within_a_value_skips_its_item() {
        let text = "key,value\n\na,1\nb,\"first\nx,y\nlast\"\n\nc,3\n";
        let after = |line| {
            let mut reader = CsvReader::begin(io::Cursor::new(text), None).unwrap();
            reader.skip_to_line(line).unwrap();
            reader.next_item().unwrap().map(|(position, item)| (position.number, item.key))
        };
        assert_eq!([1, 2, 3].map(after), [1, 2, 3].map(|_| Some((3, "a".into()))));
        assert_eq!(after(4), Some((4, "b".into())));
        assert_eq!([5, 6, 7, 8].map(after), [5, 6, 7, 8].map(|_| Some((8, "c".into()))));
        assert_eq!(after(9), None);
        let invalid = "key,value\na,\"1\nb,\"2\nc,3\n";
        let mut reader = CsvReader::begin(io::Cursor::new(invalid), None).unwrap();
        assert!(reader.skip_to_line(3).unwrap_err().to_string().contains("extends to line 3"));
        let mut reader = CsvReader::begin(io::Cursor::new(invalid), None).unwrap();
        reader.skip_to_line(4).unwrap();
        assert_eq!(reader.next_item().unwrap().unwrap().1.key, "c");
    }
}
