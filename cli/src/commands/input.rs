//! Reads values from files and standard input.

use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tokio::io::{AsyncBufRead, AsyncReadExt as _, BufReader};
use units::show_bytes;

use super::bytes;
use crate::output::note;

/// The file name of standard input.
const STANDARD_INPUT: &str = "-";
/// The maximum size of a value in bytes. No node accepts a larger request.
const MAX_VALUE_BYTES: u64 = 16 << 20;

/// Whether [`read_value`] reads standard input.
pub fn is_standard_input(value: Option<&OsStr>, file: Option<&Path>) -> bool {
    value.is_none_or(|value| value == STANDARD_INPUT)
        && file.is_none_or(|file| file == Path::new(STANDARD_INPUT))
}

/// Reads a value from the argument, from a file, or from standard input if the argument is `-` or
/// missing.
pub async fn read_value(value: Option<OsString>, file: Option<PathBuf>) -> anyhow::Result<Bytes> {
    let file = match value {
        Some(value) if value != STANDARD_INPUT => return Ok(bytes(value)),
        _ => file.unwrap_or_else(|| STANDARD_INPUT.into()),
    };
    let mut value = Vec::new();
    let mut input = open(&file).await?.take(MAX_VALUE_BYTES + 1);
    input.read_to_end(&mut value).await.with_context(|| format!("cannot read {}", file.display()))?;
    ensure!(
        value.len() as u64 <= MAX_VALUE_BYTES,
        "the value is larger than {}, the maximum size of a request",
        show_bytes(MAX_VALUE_BYTES)
    );
    Ok(value.into())
}

/// Opens a file, or standard input if the name is `-`.
pub async fn open(file: &Path) -> anyhow::Result<Box<dyn AsyncBufRead + Unpin + Send>> {
    if file == Path::new(STANDARD_INPUT) {
        if io::stdin().is_terminal() {
            note("reading from the terminal until Ctrl-D");
        }
        return Ok(Box::new(BufReader::new(tokio::io::stdin())));
    }
    let opened = tokio::fs::File::open(file).await;
    Ok(Box::new(BufReader::new(opened.with_context(|| format!("cannot read {}", file.display()))?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_is_read_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("value");
        let content = b"\0\xff two\r\nlines\n";
        std::fs::write(&path, content).unwrap();
        assert_eq!(read_value(None, Some(path)).await.unwrap(), content[..]);
        assert_eq!(read_value(Some("a dash: -".into()), None).await.unwrap(), "a dash: -");
        let missing = read_value(None, Some(folder.path().join("missing"))).await.unwrap_err();
        assert!(missing.to_string().starts_with("cannot read "), "{missing}");
    }

    #[tokio::test]
    async fn an_endless_input_is_rejected() {
        let error = read_value(None, Some("/dev/zero".into())).await.unwrap_err();
        assert!(error.to_string().contains("larger than 16 MiB"), "{error}");
    }

    #[test]
    fn a_dash_or_a_missing_argument_means_standard_input() {
        let reads = |value: Option<&str>, file: Option<&str>| {
            is_standard_input(value.map(OsStr::new), file.map(Path::new))
        };
        assert!(reads(None, None) && reads(Some("-"), None) && reads(None, Some("-")));
        assert!(!reads(Some(""), None) && !reads(Some("--"), None) && !reads(None, Some("a")));
    }
}
