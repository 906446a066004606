#!/usr/bin/env bash
# Checks the dependencies of this workspace against deny.toml: duplicates, licences and sources.
# Also checks that tests do not compile dependencies of the programs again with other features, and that
# the state machines are pure.
#
#     scripts/deny.sh [advisories]     with the argument, it only checks for advisories and yanked crates
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

deny=$(scripts/prebuilt.sh cargo-deny || command -v cargo-deny || scripts/cargo-tool.sh cargo-deny 0.20.2 --no-default-features)
[ "${1:-}" != advisories ] || exec "$deny" --locked check --hide-inclusion-graph advisories

features() {
    cargo tree --locked --prefix none --format '{p} {f}' "$@" | sed 's/ (\*)$//' | sort --unique
}
# `make run` and `make test` build only some packages.
twice=$({
    features --edges normal,build --package trilith-cli --package trilith-node
    features --edges normal,build --workspace --exclude trilith-fuzz
    features --edges normal,build,dev --workspace --exclude=trilith-{bench,fuzz}
} | sort --unique | comm -23 - <(features --edges normal,build,dev --workspace))
if [ -n "$twice" ]; then
    printf 'These dependencies would be compiled twice, because tests enable more of their features. Add the features in Cargo.toml
or storage-node/node/Cargo.toml; `cargo tree --edges features --invert NAME` shows them.\n%s\n' "$twice" >&2
    exit 1
fi

# All replicas must apply an entry with the same result, so the state machines have no access to I/O.
# The crate meta depends on all other pure crates.
impure=$(features --edges normal --package trilith-meta | grep -E '^(openraft|rocksdb|tokio|tonic) ' || true)
if [ -n "$impure" ]; then
    printf 'The crates meta, state-machine and planner must not depend on these, not even indirectly:\n%s\n' "$impure" >&2
    exit 1
fi

exec "$deny" --log-level warn --locked check --hide-inclusion-graph bans licenses sources
