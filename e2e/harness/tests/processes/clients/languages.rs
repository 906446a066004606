//! The clients under test.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use e2e::driver::Driver;
use e2e::programs;

/// An endpoint where no node listens.
pub const NO_NODE: &str = "127.0.0.1:9";

/// A client under test.
#[derive(Debug)]
pub struct Language {
    /// Its folder in `clients`, or `rust`.
    pub name: String,
    /// The program of its tour.
    pub tour: PathBuf,
    driver: PathBuf,
}

impl Language {
    /// Whether the client has a blocking and an asynchronous API.
    pub fn has_two_apis(&self) -> bool {
        self.name == "python" || self.name == "java"
    }

    /// Starts the driver. It must not use the proxy in the environment, because nodes are in the network
    /// of their clients.
    pub fn start(&self, endpoints: &str, environment: &[(&str, String)]) -> anyhow::Result<Driver> {
        let proxy = |name| (name, format!("http://{NO_NODE}"));
        let proxies = ["http_proxy", "https_proxy", "grpc_proxy", "HTTP_PROXY", "HTTPS_PROXY"].map(proxy);
        Driver::start(&self.driver, endpoints, &[environment, proxies.as_slice()].concat())
    }
}

/// The Rust client, then all others.
pub fn all() -> anyhow::Result<Vec<Language>> {
    let driver = programs::find("e2e-client-driver")?;
    let tour = programs::find("e2e-client-tour")?;
    let mut languages = vec![Language { name: "rust".to_owned(), tour, driver }];
    for folder in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../clients"))? {
        let folder = folder?;
        if folder.path().join("build.sh").is_file() {
            languages.push(find(&folder.file_name().to_string_lossy())?);
        }
    }
    Ok(languages)
}

/// A client that `clients/build.sh` has built.
pub fn find(name: &str) -> anyhow::Result<Language> {
    let program = programs::find("e2e-client-driver")?;
    let output =
        program.parent().and_then(Path::parent).context("no output folder")?.join("clients").join(name);
    let driver = output.join("driver");
    let tour = output.join("tour");
    ensure!(driver.is_file(), "the client {name} was not built: see the output of `make clients`");
    Ok(Language { name: name.to_owned(), tour, driver })
}
