//! The clusters that the user has logged in to, with their secrets.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use serde::{Deserialize, Serialize};

use crate::atomic_file;

/// The environment variable with the path of the file.
const PATH_VARIABLE: &str = "TRILITH_CONTEXTS";

/// The contents of the file.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Contexts {
    /// The context of commands without `--context`.
    pub current: Option<String>,
    /// The contexts by name.
    #[serde(default)]
    pub contexts: BTreeMap<String, Context>,
}

/// A cluster and its user.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Context {
    /// The addresses of nodes.
    pub endpoints: Vec<String>,
    /// The file with the certificate authorities. None: connections are plain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// The name of the user.
    pub user: String,
    /// The generated secret or the password. Empty with a certificate.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub secret: String,
    /// The file with the certificate of the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert: Option<PathBuf>,
    /// The file with the private key of the certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PathBuf>,
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Context");
        shown.field("endpoints", &self.endpoints).field("ca", &self.ca).field("user", &self.user);
        shown.finish_non_exhaustive()
    }
}

impl Contexts {
    /// The path of the file: `TRILITH_CONTEXTS`, or `~/.config/trilith/contexts.yaml`.
    pub fn path() -> anyhow::Result<PathBuf> {
        let set = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let path = set(PATH_VARIABLE).or_else(|| Some(set("HOME")?.join(".config/trilith/contexts.yaml")));
        path.with_context(|| format!("neither {PATH_VARIABLE} nor HOME is set"))
    }

    /// Reads the file. Without one, there are no contexts.
    pub fn load(path: &Path) -> anyhow::Result<Self> {
        let read = || {
            let mode = fs::metadata(path)?.permissions().mode();
            Ok::<_, io::Error>((mode, fs::read_to_string(path)?))
        };
        let (mode, text) = match read() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        ensure!(
            mode % 0o100 == 0,
            "other users can access the secrets in {}: run `chmod 600` on it, and rotate the secrets",
            path.display()
        );
        Self::parse(&text).map_err(|line| {
            anyhow::anyhow!("{} is invalid at line {line}: correct or delete it", path.display())
        })
    }

    /// Parses the contents of the file. The error is only the number of the invalid line, because the
    /// message of the parser can contain a secret.
    pub fn parse(text: &str) -> Result<Self, usize> {
        serde_yaml::from_str(text)
            .map_err(|error: serde_yaml::Error| error.location().map_or(0, |location| location.line()))
    }

    /// Writes the file. Only its owner can read it.
    pub fn save(&self, path: &Path) -> anyhow::Result<()> {
        atomic_file::write_private(path, &serde_yaml::to_string(self)?)
    }

    /// The context with this name, or the current one. None: the user has not logged in.
    pub fn select(&self, name: Option<&str>) -> anyhow::Result<Option<(&str, &Context)>> {
        let Some(selected) = name.or(self.current.as_deref()) else { return Ok(None) };
        match self.contexts.get_key_value(selected) {
            Some((name, context)) => Ok(Some((name, context))),
            None => {
                let known: Vec<_> = self.contexts.keys().map(String::as_str).collect();
                bail!(
                    "there is no context {selected:?}, only [{}]: `trilith login` creates one",
                    known.join(", ")
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contexts() -> Contexts {
        let context = Context {
            endpoints: vec!["db:7400".to_owned()],
            ca: None,
            user: "ann".to_owned(),
            secret: "marked".to_owned(),
            cert: None,
            key: None,
        };
        Contexts { current: Some("a".to_owned()), contexts: BTreeMap::from([("a".to_owned(), context)]) }
    }

    #[test]
    fn only_the_owner_can_read_the_secrets() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/contexts.yaml");
        assert_eq!(Contexts::load(&path).unwrap(), Contexts::default());
        contexts().save(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(Contexts::load(&path).unwrap(), contexts());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let error = Contexts::load(&path).unwrap_err().to_string();
        assert!(error.contains("chmod 600"), "{error}");
    }

    #[test]
    fn neither_debug_output_nor_errors_contain_a_secret() {
        let text = format!("{:?}", contexts());
        assert!(text.contains("ann") && !text.contains("marked"), "{text}");
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("contexts.yaml");
        atomic_file::write_private(&path, "current: a\ncontexts: marked\n").unwrap();
        let error = format!("{:?}", Contexts::load(&path).unwrap_err());
        assert!(error.contains("is invalid at line") && !error.contains("marked"), "{error}");
    }

    #[test]
    fn a_named_context_takes_precedence_over_the_current_one() {
        let contexts = contexts();
        assert_eq!(contexts.select(None).unwrap().unwrap().0, "a");
        assert!(contexts.select(Some("b")).unwrap_err().to_string().contains("only [a]"));
        assert_eq!(Contexts::default().select(None).unwrap(), None);
    }
}
