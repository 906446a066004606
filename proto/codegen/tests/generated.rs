//! Checks that the committed Rust code, and the descriptors for clients in other languages, match the
//! `.proto` files.
//!
//! The generated code is committed because building the Protocol Buffers compiler takes longer than
//! building the generated code. `protox` is a compiler in Rust, so `protoc` is not needed.

use std::{env, fs, path::Path};

use prost::Message as _;
use tonic_prost_build::Builder;

type Result = std::result::Result<(), Box<dyn std::error::Error>>;

/// Compiles `files` and compares the generated files `names` with those in `committed`.
fn check(files: &[&str], root: &str, builder: Builder, committed: &str, names: &[&str]) -> Result {
    let output = tempfile::tempdir()?;
    let descriptors = protox::compile(files, [root])?;
    fs::write(output.path().join("descriptors.bin"), descriptors.encode_to_vec())?;
    builder.out_dir(output.path()).emit_rerun_if_changed(false).compile_fds(descriptors)?;
    for name in names {
        compare(&fs::read(output.path().join(name))?, &Path::new(committed).join(name))?;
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
    let files = ["kv", "admin", "meta", "peer", "command"].map(|name| format!("trilith/v1/{name}.proto"));
    let files: Vec<_> = files.iter().map(String::as_str).collect();
    let grpc = "#[cfg(feature = \"grpc\")]";
    let builder = tonic_prost_build::configure()
        .bytes(".trilith.v1")
        // It is much larger than the other operations, which are moved many times.
        .boxed(".trilith.v1.Operation.operation.execute")
        // Results are moved many times too, and few of them are failures.
        .boxed(".trilith.v1.Failure.detail")
        .boxed(".trilith.v1.Event.message")
        // Other crates must use `Failure::new`, which takes a reason.
        .type_attribute(".trilith.v1.Failure", "#[non_exhaustive]")
        // Its hashes must not be logged.
        .skip_debug([".trilith.v1.Credential"])
        .type_attribute(".trilith.v1.IndexPosition", "#[derive(PartialOrd, Ord)]")
        .client_mod_attribute(".", grpc)
        .server_mod_attribute(".", grpc);
    check(&files, "..", builder, "../src/generated", &["trilith.v1.rs", "descriptors.bin"])
}

/// The descriptors from which clients in dynamic languages create their messages. Without comments,
/// because each client contains them.
#[test]
fn clients() -> Result {
    let mut descriptors = protox::compile(["trilith/v1/admin.proto"], [".."])?;
    descriptors.file.iter_mut().for_each(|file| file.source_code_info = None);
    compare(&descriptors.encode_to_vec(), Path::new("../../clients/proto/client.desc"))
}

/// The part of etcd's API that the benchmarks use.
#[test]
fn etcd() -> Result {
    let builder = tonic_prost_build::configure().build_server(false).bytes(".etcdserverpb");
    let committed = "../../bench/src/generated";
    check(&["etcd_rpc.proto"], "../../bench/proto", builder, committed, &["etcdserverpb.rs"])
}
