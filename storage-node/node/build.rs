//! Sets the cfg `with_console` if the console was built, so that the binary embeds its files.

use std::path::Path;

// Cargo.toml names these only to enable their features.
use {memchr as _, syn as _};

fn main() {
    println!("cargo::rustc-check-cfg=cfg(with_console)");
    // Watch one marker file, not the console's own files: only the binary embeds those, and a
    // change to them must not rebuild the library. `make console` touches the marker after its
    // first build.
    println!("cargo::rerun-if-changed=../console/dist/.gitignore");
    if Path::new("../console/dist/index.html").exists() {
        println!("cargo::rustc-cfg=with_console");
    }
}
