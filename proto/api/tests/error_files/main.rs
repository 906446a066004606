//! Checks the files that are generated from the table of errors. With `UPDATE_ERRORS` set, it writes them.

use std::path::Path;
use std::{env, fs};

use trilith_proto::v1::{Limit, Reason};

mod cases;
mod clients;
mod page;

const NOTICE: &str = "Code generated from proto/api/src/failure/table.rs. DO NOT EDIT.";

#[test]
fn the_generated_files_match_the_table_of_errors() {
    for (name, generated) in [
        ("docs/reference/errors.md", page::markdown()),
        ("clients/contract/reasons.json", cases::json()),
        ("clients/go/reasons.go", clients::go()),
        ("clients/java/src/main/java/dev/trilith/Limit.java", clients::java_limits()),
        ("clients/java/src/main/java/dev/trilith/Reason.java", clients::java_reasons()),
        ("clients/python/src/trilith/_reasons.py", clients::python()),
        ("clients/typescript/src/reasons.ts", clients::typescript()),
    ] {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(name);
        if env::var_os("UPDATE_ERRORS").is_some() {
            fs::write(&file, &generated).unwrap();
        }
        assert!(
            fs::read_to_string(file).is_ok_and(|found| found == generated),
            "{name} is out of date; run: UPDATE_ERRORS=1 cargo test --workspace --test error_files"
        );
    }
}

fn each_reason(text: impl Fn(Reason) -> String) -> String {
    Reason::ALL.iter().copied().map(text).collect()
}

/// prost has no list of the values of an enum.
fn each_limit(text: impl Fn(Limit) -> String) -> String {
    (1..=i16::MAX.into()).filter_map(|number: i32| Limit::try_from(number).ok()).map(text).collect()
}

fn upper_snake_case(camel_case: &str) -> String {
    let mut name = String::new();
    for letter in camel_case.chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}
