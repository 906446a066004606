//! Compiles the C++ part with the headers of RocksDB.

use std::path::PathBuf;
use std::{env, fs};

const SOURCES: [&str; 2] = ["src/deletions.cc", "src/sizes.cc"];
/// The private definitions that `handles.h` repeats.
const DEFINITIONS: [&str; 2] =
    ["struct rocksdb_t {\n  DB* rep;\n};", "struct rocksdb_options_t {\n  Options rep;\n};"];

fn main() {
    for file in SOURCES.iter().chain(&["src/handles.h"]) {
        println!("cargo::rerun-if-changed={file}");
    }
    let rocksdb =
        PathBuf::from(env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR").expect("librocksdb-sys exports its folder"));
    let api =
        fs::read_to_string(rocksdb.join("rocksdb/db/c.cc")).expect("librocksdb-sys includes its sources");
    assert!(
        DEFINITIONS.iter().all(|known| api.contains(known)),
        "RocksDB has changed its C API: adapt handles.h"
    );
    let mut build = cc::Build::new();
    build.cpp(true).std("c++20").define("NDEBUG", None).warnings(false);
    build.include(rocksdb.join("rocksdb/include")).files(SOURCES).compile("trilith_blob_files");
}
