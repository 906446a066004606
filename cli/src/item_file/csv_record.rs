//! A parser for one CSV record. It follows RFC 4180 strictly, so that an error is reported at the
//! line that has it.

/// A record that is parsed line by line.
#[derive(Debug, Default)]
pub struct CsvRecord {
    /// The concatenated fields.
    text: Vec<u8>,
    /// The end of each field in `text`.
    ends: Vec<usize>,
    /// Whether the last line ended within quotes.
    quoted: bool,
}

/// The state of a record after a line.
#[derive(Debug, PartialEq, Eq)]
pub enum RecordState {
    Complete,
    /// The record continues on the next line.
    Incomplete,
}

impl CsvRecord {
    /// Removes all fields.
    pub fn clear(&mut self) {
        self.text.clear();
        self.ends.clear();
        self.quoted = false;
    }

    /// The total length of the fields in bytes.
    pub fn len(&self) -> usize {
        self.text.len()
    }

    /// Whether the record continues on the next line.
    pub fn is_open(&self) -> bool {
        self.quoted
    }

    /// The number of fields.
    pub fn fields(&self) -> usize {
        self.ends.len()
    }

    /// The field at an index, if it exists.
    pub fn field(&self, at: usize) -> Option<&[u8]> {
        let start = match at.checked_sub(1) {
            Some(before) => *self.ends.get(before)?,
            None => 0,
        };
        self.text.get(start..*self.ends.get(at)?)
    }

    /// Parses a line, including its line ending.
    pub fn parse_line(&mut self, line: &[u8]) -> Result<RecordState, &'static str> {
        let mut rest = line;
        if !self.quoted {
            rest = self.begin_field(rest);
        }
        loop {
            if self.quoted {
                let Some(at) = rest.iter().position(|byte| *byte == b'"') else {
                    self.text.extend_from_slice(rest);
                    return Ok(RecordState::Incomplete);
                };
                let (before, after) = rest.split_at(at);
                self.text.extend_from_slice(before);
                match after {
                    [_, b'"', after @ ..] => {
                        self.text.push(b'"');
                        rest = after;
                    }
                    [_, b',', after @ ..] => {
                        self.quoted = false;
                        self.ends.push(self.text.len());
                        rest = self.begin_field(after);
                    }
                    [_] | [_, b'\n'] | [_, b'\r', b'\n'] => {
                        self.quoted = false;
                        self.ends.push(self.text.len());
                        return Ok(RecordState::Complete);
                    }
                    _ => return Err("unexpected text after the closing quote of a field"),
                }
            } else {
                let at = rest.iter().position(|byte| matches!(byte, b',' | b'"'));
                match at.map(|at| rest.split_at(at)) {
                    Some((before, [b',', after @ ..])) => {
                        self.text.extend_from_slice(before);
                        self.ends.push(self.text.len());
                        rest = self.begin_field(after);
                    }
                    Some(_) => return Err("a quote in a field that is not quoted"),
                    None => {
                        self.text.extend_from_slice(without_line_ending(rest));
                        self.ends.push(self.text.len());
                        return Ok(RecordState::Complete);
                    }
                }
            }
        }
    }

    /// Skips the opening quote of a field, if there is one.
    fn begin_field<'a>(&mut self, rest: &'a [u8]) -> &'a [u8] {
        match rest {
            [b'"', inner @ ..] => {
                self.quoted = true;
                inner
            }
            _ => rest,
        }
    }
}

/// Writes a field, and quotes it if necessary.
pub fn write_field(field: &[u8], out: &mut Vec<u8>) {
    if !field.iter().any(|byte| matches!(byte, b',' | b'"' | b'\n' | b'\r')) {
        out.extend_from_slice(field);
        return;
    }
    out.push(b'"');
    for byte in field {
        if *byte == b'"' {
            out.push(b'"');
        }
        out.push(*byte);
    }
    out.push(b'"');
}

fn without_line_ending(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(lines: &[&str]) -> Result<Vec<String>, &'static str> {
        let mut record = CsvRecord::default();
        let (last, before) = lines.split_last().unwrap();
        for line in before {
            assert_eq!(record.parse_line(line.as_bytes())?, RecordState::Incomplete);
        }
        assert_eq!(record.parse_line(last.as_bytes())?, RecordState::Complete);
        let text = |at| String::from_utf8(record.field(at).unwrap().to_vec()).unwrap();
        Ok((0..record.fields()).map(text).collect())
    }

    #[test]
    fn records_follow_rfc_4180() {
        assert_eq!(fields(&["a,b\r\n"]), Ok(vec!["a".into(), "b".into()]));
        assert_eq!(fields(&["a,"]), Ok(vec!["a".into(), String::new()]));
        assert_eq!(fields(&["\"\",\"x\"\n"]), Ok(vec![String::new(), "x".into()]));
        assert_eq!(fields(&["\"a\"\"b,\",c\n"]), Ok(vec!["a\"b,".into(), "c".into()]));
        assert_eq!(fields(&["k,\"1\r\n", "\n", "3\"\n"]), Ok(vec!["k".into(), "1\r\n\n3".into()]));
    }

    #[test]
    fn violations_of_rfc_4180_are_rejected() {
        assert!(fields(&["a\"b\n"]).unwrap_err().contains("not quoted"));
        assert!(fields(&["\"a\"b\n"]).unwrap_err().contains("after the closing quote"));
        assert!(fields(&["\"a\" ,b\n"]).unwrap_err().contains("after the closing quote"));
    }
}
