//! All fuzz targets. They are one program, because linking one for each target would take minutes.
//! The variable `TRILITH_FUZZ_TARGET` selects the target.

#![no_main]

mod backup;
mod certificates;
mod cursor;
mod dump;
mod entries;
mod hyperloglog;
mod items;
mod json;
mod login;
mod meta;
mod peer;
mod resp;
mod rest;
mod schema;
mod segments;
mod stored;
mod text;
mod tokens;
mod wal;

use std::sync::LazyLock;

use libfuzzer_sys::arbitrary::{Arbitrary, Unstructured};
use libfuzzer_sys::fuzz_target;

macro_rules! target {
    ($name:expr, $($module:ident)*) => {
        match $name {
            $(stringify!($module) => |bytes| {
                if let Ok(input) = Arbitrary::arbitrary_take_rest(Unstructured::new(bytes)) {
                    $module::run(input);
                }
            },)*
            name => panic!("TRILITH_FUZZ_TARGET is not the name of a target: {name:?}"),
        }
    };
}

static TARGET: LazyLock<fn(&[u8])> = LazyLock::new(|| {
    let name = std::env::var("TRILITH_FUZZ_TARGET").unwrap_or_default();
    target! {
        &*name,
        backup certificates cursor dump entries hyperloglog items json login meta peer resp rest schema
        segments stored text tokens wal
    }
});

fuzz_target!(|bytes: &[u8]| TARGET(bytes));
