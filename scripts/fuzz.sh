#!/usr/bin/env bash
# Runs each fuzz target for a number of seconds.
#
#   scripts/fuzz.sh [SECONDS] [TARGET...]     20 seconds and all targets by default
#
# Failing inputs are written to e2e/fuzz/artifacts, and cargo-fuzz prints the command to repeat them. It
# needs the variable TRILITH_FUZZ_TARGET, as below.
# The targets start with samples of real data in e2e/fuzz/seeds. The corpus is kept in the cache folder,
# so that each run continues where the last one ended. CI uses a fixed seed and an empty corpus
# instead, so that a failure is caused by the change.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

seconds=${1:-20}
[ $# -eq 0 ] || shift
cache="${XDG_CACHE_HOME:-$HOME/.cache}/trilith"

case $seconds in
    "" | *[!0-9]*)
        echo "usage: scripts/fuzz.sh [SECONDS] [TARGET...]" >&2
        exit 2
        ;;
esac
scripts/prerequisites.sh
tool=$(scripts/cargo-tool.sh cargo-fuzz 0.13.1)

# A separate target folder: the compiler flags differ, and builds do not block each other.
export CARGO_TARGET_DIR="$cache/fuzz-target"
export CARGO_BUILD_BUILD_DIR=$CARGO_TARGET_DIR
# With the dev profile and without a sanitizer, RocksDB has the compiler flags of all other builds,
# so that .cargo/cxx takes it from its cache. The fuzzed code has no unsafe blocks that a sanitizer
# could check. Only sanitizers need nightly Rust.
options=(--fuzz-dir e2e/fuzz --dev --sanitizer none)
# In KiB. Without a sanitizer, libFuzzer does not notice a large allocation that is never used.
max_memory=$((4 << 20))
targets=("$@")
[ ${#targets[@]} -gt 0 ] || mapfile -t targets < <(sed -n 's/^mod \(.*\);$/\1/p' e2e/fuzz/src/main.rs)
corpus=$cache/fuzz-corpus
bounds=("-max_total_time=$seconds")
if [ "${CI:-}" = true ]; then
    corpus=$(mktemp -d)
    trap 'rm -r "$corpus"' EXIT
    bounds+=(-seed=1 -runs=20000)
fi
log="$cache/fuzz.log"
echo "building the fuzz targets"
if ! "$tool" build "${options[@]}" fuzz >"$log" 2>&1; then
    tail -n 60 "$log" >&2
    exit 1
fi
for target in "${targets[@]}"; do
    mkdir -p "$corpus/$target"
    # The dictionary has parts of the syntax, which the fuzzer would hardly guess.
    words=()
    [ -f "e2e/fuzz/$target.dict" ] && words=("-dict=e2e/fuzz/$target.dict")
    seeds=()
    [ -d "e2e/fuzz/seeds/$target" ] && seeds=("e2e/fuzz/seeds/$target")
    log="$cache/fuzz-$target.log"
    echo "fuzzing $target for $seconds s"
    if ! (
        ulimit -v "$max_memory"
        export TRILITH_FUZZ_TARGET=$target
        "$tool" run "${options[@]}" fuzz "$corpus/$target" "${seeds[@]}" -- \
            "${bounds[@]}" -max_len=4096 -print_final_stats=1 "${words[@]}"
    ) >"$log" 2>&1; then
        tail -n 60 "$log" >&2
        exit 1
    fi
    grep -E '^(Done|stat::number_of_executed_units)' "$log"
done
