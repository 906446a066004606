#!/usr/bin/env bash
# Checks that all generated files in the repository are up to date. It changes nothing.
set -euo pipefail

# Cargo.lock: this command fails if the file would change.
cargo metadata --locked --format-version 1 >/dev/null

# The Rust code generated from the .proto files.
cargo test --quiet --locked --manifest-path proto/codegen/Cargo.toml >/dev/null || {
    echo "The generated code is out of date. To update it: UPDATE_PROTO=1 cargo test --manifest-path proto/codegen/Cargo.toml" >&2
    exit 1
}

# The CRDs generated from the types in crds/. A test checks them, so that no additional program has
# to be built.
cargo test --quiet --locked --workspace --test generated >/dev/null || {
    echo "The CRDs do not match the types: UPDATE_CRDS=1 cargo test --workspace --test generated writes them" >&2
    exit 1
}

# The reference page, the contract cases and the tables of the clients, from the table of errors.
cargo test --quiet --locked --workspace --test error_files >/dev/null || {
    echo "Files do not match the table of errors: UPDATE_ERRORS=1 cargo test --workspace --test error_files writes them" >&2
    exit 1
}

# New snapshots that a test has written and that were not reviewed.
pending=$(find . -name target -prune -o -name '*.snap.new' -print)
if [ -n "$pending" ]; then
    printf 'These snapshots have changed. Review them (cargo insta review):\n%s\n' "$pending" >&2
    exit 1
fi
