//! The files of the web console, as `make` built them from `storage-node/console/`.

use server::http::console::File;

/// Empty: this binary was built without the console.
#[cfg(not(with_console))]
pub const FILES: &[File] = &[];

/// All files of the console.
#[cfg(with_console)]
pub const FILES: &[File] = &[
    File { name: "index.html", bytes: include_bytes!("../../console/dist/index.html") },
    File { name: "console.js", bytes: include_bytes!("../../console/dist/console.js") },
    File { name: "console.css", bytes: include_bytes!("../../console/dist/console.css") },
    File { name: "icon.svg", bytes: include_bytes!("../../console/dist/icon.svg") },
];
