//! Opens stores from their URL and their credentials.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::local::LocalFileSystem;
use object_store::{BackoffConfig, ClientConfigKey, ObjectStore, ObjectStoreScheme, RetryConfig};
use placement::ClusterId;

use super::{Store, describe};
use crate::encryption::KeyRing;
use crate::{BackupError, StoreUrl};

/// The file with the key that encrypts backups.
const ENCRYPTION_KEY: &str = "encryption_key";
/// An empty file in the folder of a cluster. An empty mount point lacks it.
const MOUNT_MARKER: &str = "mounted";
/// A failed request is repeated this often. The callers repeat their work after that.
const MAX_RETRIES: usize = 3;
/// A failed request is not repeated after this time. One request takes at most 30 s, which is the default
/// of `object_store`.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// The same for the parts of a large file. A repeated request keeps its signature and its credentials, which may
/// expire after five minutes.
const PART_RETRY_TIMEOUT: Duration = Duration::from_mins(4);
const MIN_PART_BACKOFF: Duration = Duration::from_secs(1);

/// Options of an object store, and the keys of the store.
type Credentials = (Vec<(String, String)>, KeyRing);

/// Opens the two clients of an object store. The builders have the same methods, but no common trait. Later
/// options replace earlier ones. The first key of an endpoint takes precedence over the others.
macro_rules! connect {
    ($url:expr, $options:expr, $builder:ident, $key:ident, $endpoint:ident $(, $other:ident)*) => {{
        let mut builder = $builder::from_env().with_url($url.location().as_str());
        for (name, value) in $options {
            if name == "endpoint" {
                builder = builder.with_config($key::$endpoint, value);
            } else if let Ok(key) = name.parse::<$key>() {
                builder = builder.with_config(key, value);
            } else if !is_option(&name) {
                return Err(BackupError::Options(format!("there is no option {name:?}")));
            }
        }
        let endpoint = builder.get_config_value(&$key::$endpoint);
        $(let endpoint = endpoint.or_else(|| builder.get_config_value(&$key::$other));)*
        let allow_http = endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"));
        let builder = builder.with_config($key::Client(ClientConfigKey::AllowHttp), allow_http.to_string());
        let build = |retries| -> Result<Arc<dyn ObjectStore>, BackupError> {
            Ok(Arc::new(builder.clone().with_retry(retries).build().map_err(|error| invalid(&error))?))
        };
        (build(retries())?, build(part_retries())?)
    }};
}

fn retries() -> RetryConfig {
    RetryConfig { max_retries: MAX_RETRIES, retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() }
}

fn part_retries() -> RetryConfig {
    RetryConfig {
        max_retries: PART_RETRY_TIMEOUT.div_duration_f64(MIN_PART_BACKOFF) as usize,
        retry_timeout: PART_RETRY_TIMEOUT,
        backoff: BackoffConfig { init_backoff: MIN_PART_BACKOFF, ..BackoffConfig::default() },
    }
}

/// Opens a store.
pub(crate) fn open(url: &StoreUrl, credentials: Option<&Path>) -> Result<Store, BackupError> {
    // The HTTP client has no cryptography of its own. An error means that there is a default already.
    #[expect(deprecated, reason = "ring has no post-quantum key exchange: see docs/operating/security.md")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let credentials = credentials.map(read_credentials).transpose()?;
    let (mut options, keys) = credentials.unwrap_or_else(|| (Vec::new(), KeyRing::new(None)));
    options.extend(url.options());
    let (scheme, root) = ObjectStoreScheme::parse(&url.location()).map_err(|error| invalid(&error))?;
    let (objects, large_uploads) = match scheme {
        ObjectStoreScheme::Local => return Ok(Store { keys, ..Store::with_objects(open_folder(url)?) }),
        ObjectStoreScheme::AmazonS3 => {
            connect!(url, options, AmazonS3Builder, AmazonS3ConfigKey, S3Endpoint, Endpoint)
        }
        ObjectStoreScheme::MicrosoftAzure => {
            connect!(url, options, MicrosoftAzureBuilder, AzureConfigKey, Endpoint)
        }
        ObjectStoreScheme::GoogleCloudStorage => {
            connect!(url, options, GoogleCloudStorageBuilder, GoogleConfigKey, BaseUrl)
        }
        _ => return Err(BackupError::Options(format!("{url} is not supported"))),
    };
    Ok(Store { objects, large_uploads, root, keys })
}

/// Creates the folder of a store, if it is one.
pub(crate) fn create_folder(url: &StoreUrl, cluster: Option<ClusterId>) -> Result<(), BackupError> {
    if url.location().scheme() != "file" {
        return Ok(());
    }
    let mut folder = folder(url)?;
    folder.extend(cluster.map(|cluster| cluster.to_string()));
    let cannot_create =
        |error: io::Error| BackupError::Options(format!("cannot create {}: {error}", folder.display()));
    // Nodes with different users can share a group.
    fs::DirBuilder::new().recursive(true).mode(0o770).create(&folder).map_err(cannot_create)?;
    if cluster.is_some() {
        fs::File::create(folder.join(MOUNT_MARKER)).map_err(cannot_create)?;
        fs::File::open(&folder).and_then(|folder| folder.sync_all()).map_err(cannot_create)?;
    }
    Ok(())
}

pub(crate) fn check_mount(url: &StoreUrl, cluster: ClusterId) -> Result<(), BackupError> {
    let marker = folder(url)?.join(cluster.to_string()).join(MOUNT_MARKER);
    fs::metadata(&marker).map(drop).map_err(|error| BackupError::Store {
        action: "have",
        path: marker.display().to_string(),
        why: format!("{error}: mount the store on all nodes, or create this file if the folder was replaced"),
    })
}

fn folder(url: &StoreUrl) -> Result<PathBuf, BackupError> {
    let folder = url.location().to_file_path();
    folder.map_err(|()| BackupError::Options(format!("{url} is not a folder")))
}

fn open_folder(url: &StoreUrl) -> Result<Arc<dyn ObjectStore>, BackupError> {
    let folder = folder(url)?;
    let unreadable = |error: io::Error| BackupError::Options(format!("{}: {error}", folder.display()));
    fs::read_dir(&folder).map_err(unreadable)?;
    let objects = LocalFileSystem::new_with_prefix(&folder).map_err(|error| invalid(&error))?;
    Ok(Arc::new(objects.with_fsync(true)))
}

/// Reads a folder with a file for each option. Kubernetes adds `..data` and other folders to it.
fn read_credentials(folder: &Path) -> Result<Credentials, BackupError> {
    let unreadable = |path: &Path, error: io::Error| {
        BackupError::Options(format!("cannot read the credentials in {}: {error}", path.display()))
    };
    let mut options = Vec::new();
    let mut keys = KeyRing::new(None);
    for entry in fs::read_dir(folder).map_err(|error| unreadable(folder, error))? {
        let path = entry.map_err(|error| unreadable(folder, error))?.path();
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default().to_ascii_lowercase();
        if name.starts_with("..") || !path.is_file() {
            continue;
        }
        let content = fs::read(&path).map_err(|error| unreadable(&path, error))?;
        if name == ENCRYPTION_KEY {
            keys = parse_keys(&content)?;
            continue;
        }
        match String::from_utf8(content) {
            Ok(text) => options.push((name, text.trim().to_owned())),
            Err(_) => return Err(BackupError::Options(format!("the option {name:?} is not text"))),
        }
    }
    Ok((options, keys))
}

/// Parses the text of an `encryption_key`.
pub(crate) fn parse_keys(text: &[u8]) -> Result<KeyRing, BackupError> {
    let why = "each line of the encryption_key must have at least 32 random characters, as \
               `openssl rand -base64 32` prints them";
    KeyRing::parse(text).ok_or_else(|| BackupError::Options(why.to_owned()))
}

/// Whether any kind of store has this option. A folder can have the credentials of several stores.
fn is_option(name: &str) -> bool {
    name.parse::<AmazonS3ConfigKey>().is_ok()
        || name.parse::<AzureConfigKey>().is_ok()
        || name.parse::<GoogleConfigKey>().is_ok()
}

/// The error for options that a store rejects. Its quotations are removed, because they can be
/// credentials.
fn invalid(error: &(dyn std::error::Error + 'static)) -> BackupError {
    let text = describe(error);
    BackupError::Options(match text.split_once('"') {
        Some((before, rest)) => format!("{before}…{}", rest.rsplit_once('"').map_or("", |(_, after)| after)),
        None => text,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "do-not-print";

    fn open_with(url: &str, files: &[(&str, &str)]) -> Result<Store, BackupError> {
        let folder = tempfile::tempdir().unwrap();
        // As in a volume of Kubernetes.
        fs::create_dir(folder.path().join("..data")).unwrap();
        for (name, content) in files {
            fs::write(folder.path().join(name), content).unwrap();
        }
        Store::open(&url.parse().unwrap(), Some(folder.path()))
    }

    #[test]
    fn options_come_from_the_url_and_the_folder() {
        let url = "s3://bucket/a/b?endpoint=http://127.0.0.1:1&region=eu-central-1";
        let id = ("aws_access_key_id", "id\n");
        let store =
            open_with(url, &[id, ("aws_secret_access_key", SECRET), ("azure_storage_client_id", "x")]);
        let store = store.unwrap();
        assert_eq!(format!("{store:?}"), "Store(a/b)");
        assert!(store.key().is_none());
        let error = open_with(url, &[id]).unwrap_err().to_string();
        assert!(error.contains("SecretAccessKey"), "{error}");
        let error = open_with(url, &[("aws_acces_key_id", SECRET)]).unwrap_err().to_string();
        assert!(error.contains("\"aws_acces_key_id\"") && !error.contains(SECRET), "{error}");
    }

    #[test]
    fn errors_do_not_quote_credentials() {
        let key = format!("\"{SECRET}\\\"{SECRET}\"");
        for (url, name) in [("gs://bucket", "google_service_account_key"), ("s3://bucket", "aws_s3_express")]
        {
            let error = open_with(url, &[(name, &key)]).unwrap_err().to_string();
            assert!(!error.contains(SECRET), "{error}");
        }
        let error = open_with("file:///tmp", &[("encryption_key", SECRET)]).unwrap_err().to_string();
        assert!(error.contains("openssl rand") && !error.contains(SECRET), "{error}");
    }

    #[tokio::test]
    async fn a_folder_is_only_created_on_request() {
        let folder = tempfile::tempdir().unwrap();
        let url = format!("file://{}/new/backups", folder.path().display());
        let open = || open_with(&url, &[("encryption_key", &"0a".repeat(32))]);
        let error = open().unwrap_err().to_string();
        assert!(error.contains("new/backups: No such file"), "{error}");
        assert!(!folder.path().join("new").exists());
        Store::create_folder(&url.parse().unwrap(), None).unwrap();
        let store = open().unwrap();
        assert!(store.key().is_some());
        store.check("node").await.unwrap();
        assert!(store.list("").await.unwrap().is_empty());
    }
}
