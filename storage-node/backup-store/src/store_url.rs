//! The URL of a store.

use std::fmt;
use std::str::FromStr;

use url::Url;

const SCHEMES: [&str; 5] = ["file", "s3", "gs", "az", "abfss"];
/// Options that may be in the URL. Credentials may not: the URL is a setting that everybody can read.
const OPTIONS: [&str; 2] = ["endpoint", "region"];

/// The URL of a store, without credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreUrl(Url);

/// An invalid URL of a store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is not the URL of a backup store: write file:///FOLDER, s3://BUCKET/FOLDER, gs://… or az://…, with \
     `?endpoint=URL&region=NAME` if needed, and without credentials"
)]
pub struct BadStoreUrl;

impl StoreUrl {
    /// Whether each node reaches the store through a mount of its own.
    pub fn is_folder(&self) -> bool {
        self.0.scheme() == "file"
    }

    /// The URL without options.
    pub fn location(&self) -> Url {
        let mut url = self.0.clone();
        url.set_query(None);
        url
    }

    /// The options of the object store, such as its endpoint.
    pub(crate) fn options(&self) -> Vec<(String, String)> {
        self.0.query_pairs().into_owned().collect()
    }
}

impl FromStr for StoreUrl {
    type Err = BadStoreUrl;

    fn from_str(text: &str) -> Result<Self, BadStoreUrl> {
        let url = Url::parse(text.trim()).map_err(|_| BadStoreUrl)?;
        let is_folder = url.scheme() == "file";
        // The container of abfss://CONTAINER@ACCOUNT is no secret.
        let has_secret = url.password().is_some() || url.scheme() != "abfss" && !url.username().is_empty();
        let has_place = if is_folder { url.path().len() > 1 } else { url.has_host() };
        // An endpoint could have a password too.
        let is_option = |name: &str, value: &str| OPTIONS.contains(&name) && !value.contains('@');
        let has_options = url.query_pairs().all(|(name, value)| !is_folder && is_option(&name, &value));
        let is_valid = SCHEMES.contains(&url.scheme()) && !has_secret && has_place && has_options;
        if is_valid && url.fragment().is_none() { Ok(Self(url)) } else { Err(BadStoreUrl) }
    }
}

impl fmt::Display for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_place_and_no_credentials() {
        for good in [
            "file:///var/backups",
            "s3://bucket",
            "s3://bucket/folder?region=eu-central-1&endpoint=http://127.0.0.1:7070",
            "gs://bucket/folder",
            "abfss://container@account.dfs.core.windows.net/folder",
        ] {
            assert!(good.parse::<StoreUrl>().is_ok(), "{good}");
        }
        for bad in [
            "",
            "/var/backups",
            "file:///",
            "file:///var?region=x",
            "http://host/folder",
            "s3://user:secret@bucket",
            "s3://bucket?aws_secret_access_key=secret",
            "s3://bucket?endpoint=https://user:secret@host",
        ] {
            assert!(bad.parse::<StoreUrl>().is_err(), "{bad}");
        }
    }
}
