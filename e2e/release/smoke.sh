#!/usr/bin/env bash
# Uses the parts of a node that depend on the architecture: RocksDB, its encryption, and Luau.
#
#     e2e/release/smoke.sh COMMAND...     the command starts trilith-node; trilith must be in the PATH
set -euo pipefail
# shellcheck source=../single-node.sh
source "$(dirname "${BASH_SOURCE[0]}")/../single-node.sh"

node_command=("$@")
work=$(mktemp -d)
trap 'kill_node; rm -rf "$work"' EXIT
# The node of check.sh has lower ports.
offset=$((22000 + RANDOM % 300 * 10))
unset "${!TRILITH_@}"

fail() {
    printf 'FAILED: %s\n' "$*" >&2
    tail -n 30 "$work/node.log" >&2
    exit 1
}

# The timeout only ends hangs.
client() { trilith --endpoint "127.0.0.1:$((7400 + offset))" --timeout 120s "$@"; }

start_node() {
    "${node_command[@]}" --data "$work/data" --name smoke --create --port-offset "$offset" \
        --encryption-key "$work/key" &>>"$work/node.log" &
    node=$!
    await_node "$work/data" 600 || fail "the node did not start"
}

run() { client "$@" >/dev/null || fail "trilith $*"; }

# expect OUTPUT ARGUMENT...
expect() {
    local output
    output=$(client "${@:2}") && [ "$output" = "$1" ] || fail "trilith ${*:2} printed: $output"
}

# expect_error TEXT ARGUMENT...
expect_error() {
    local output
    ! output=$(client "${@:2}" 2>&1) && [[ $output = *"$1"* ]] || fail "trilith ${*:2} printed: $output"
}

head -c 32 /dev/urandom | base64 >"$work/key"
start_node

# The type `char` is unsigned on arm64, which matters for bytes above 127.
value=confidential-größe
large_value=$(seq 5000)
run put flushed "$value"
run put large <<<"$large_value"
expect "$value" get flushed
echo "ok  put and get"

expect 42 command EVAL 'return redis.call("INCRBY", KEYS[1], ARGV[1] * 2)' 1 counter 21
# The errors of Luau are C++ exceptions, which unwind through Rust.
expect_error deliberate command EVAL 'error("deliberate")' 0
expect_error WRONGTYPE command EVAL 'return redis.call("LPUSH", KEYS[1], 1)' 1 counter
expect_error "takes too long" command EVAL 'while true do end' 0
expect 195 command EVAL 'return string.byte(ARGV[1])' 0 ö
echo "ok  scripts and their errors"

# The earlier values are then in the files of RocksDB, and the next one is only in the Raft log.
run node compact smoke
run put logged "$value"
kill_node
! grep -rlF confidential "$work/data" >&2 || fail "these files contain a value as plain text"
start_node
expect "$value" get flushed
expect "$value" get logged
expect "$large_value" get large
expect 42 get counter
echo "ok  restart with encryption"
