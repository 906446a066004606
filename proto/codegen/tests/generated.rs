//! Checks that the committed Rust code, the descriptors for clients in other languages, and the reference
//! page match the `.proto` files.
//!
//! The generated code is committed because building the Protocol Buffers compiler takes longer than
//! building the generated code. `protox` is a compiler in Rust, so `protoc` is not needed.

mod reference;

use std::{env, fs, path::Path};

use prost::Message as _;
use protox::prost_reflect::DescriptorPool;
use tonic_prost_build::Builder;

type Result = std::result::Result<(), Box<dyn std::error::Error>>;

/// They import the other public files.
const PUBLIC_FILES: [&str; 2] = ["trilith/v1/kv.proto", "trilith/v1/admin.proto"];

/// Compiles `files` and compares the generated files with the `committed` ones.
fn check(files: &[&str], root: &str, builder: Builder, committed: &[&str]) -> Result {
    let output = tempfile::tempdir()?;
    let descriptors = protox::compile(files, [root])?;
    builder.out_dir(output.path()).emit_rerun_if_changed(false).compile_fds(descriptors)?;
    for path in committed.iter().map(Path::new) {
        compare(&fs::read(output.path().join(path.file_name().unwrap_or_default()))?, path)?;
    }
    Ok(())
}

/// Compares a generated file with the committed one. With `UPDATE_PROTO` set, it overwrites it.
fn compare(generated: &[u8], committed: &Path) -> Result {
    if env::var_os("UPDATE_PROTO").is_some() {
        fs::write(committed, generated)?;
    }
    assert!(
        fs::read(committed).is_ok_and(|found| found == generated),
        "{} is out of date; run: UPDATE_PROTO=1 cargo test --manifest-path proto/codegen/Cargo.toml",
        committed.display()
    );
    Ok(())
}

#[test]
fn trilith() -> Result {
    let grpc = "#[cfg(feature = \"grpc\")]";
    let builder = tonic_prost_build::configure()
        .bytes(".trilith")
        // It is much larger than an operation, and requests are moved many times.
        .boxed(".trilith.internal.v1.PartitionRequest.content.execute")
        // Results are moved many times too, and few of them are failures.
        .boxed(".trilith.v1.Failure.detail")
        // Other crates must use `Failure::new`, which takes a reason.
        .type_attribute(".trilith.v1.Failure", "#[non_exhaustive]")
        // Its hashes must not be logged.
        .skip_debug([".trilith.v1.Credential"])
        .type_attribute(".trilith.internal.v1.IndexPosition", "#[derive(PartialOrd, Ord)]")
        .client_mod_attribute(".", grpc)
        .server_mod_attribute(".", grpc);
    let files = ["trilith/internal/v1/peer.proto"];
    let committed =
        ["../api/src/generated/trilith.v1.rs", "../internal/src/generated/trilith.internal.v1.rs"];
    check(&files, "..", builder, &committed)
}

/// The descriptors of the public API, for reflection.
#[test]
fn descriptors() -> Result {
    compare(
        &protox::compile(PUBLIC_FILES, [".."])?.encode_to_vec(),
        Path::new("../api/src/generated/descriptors.bin"),
    )
}

/// The descriptors from which clients in dynamic languages create their messages. Without comments,
/// because each client contains them.
#[test]
fn clients() -> Result {
    let mut descriptors = protox::compile(PUBLIC_FILES, [".."])?;
    descriptors.file.iter_mut().for_each(|file| file.source_code_info = None);
    compare(&descriptors.encode_to_vec(), Path::new("../../clients/proto/client.desc"))
}

#[test]
fn reference_page() -> Result {
    let pool = DescriptorPool::from_file_descriptor_set(protox::compile(PUBLIC_FILES, [".."])?)?;
    let mut files: Vec<_> = pool.files().collect();
    files.sort_by_key(|file| (!file.name().ends_with("/kv.proto"), file.services().len()));
    compare(reference::page(files).as_bytes(), Path::new("../../docs/reference/grpc.md"))
}

/// The part of etcd's API that the benchmarks use.
#[test]
fn etcd() -> Result {
    let builder = tonic_prost_build::configure().build_server(false).bytes(".etcdserverpb");
    let committed = ["../../bench/runner/src/generated/etcdserverpb.rs"];
    check(&["etcd_rpc.proto"], "../../bench/runner/proto", builder, &committed)
}
