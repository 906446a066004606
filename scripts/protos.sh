#!/usr/bin/env bash
# Lints the public protos, and rejects changes of any that break a release. `make fixtures` writes the baselines, and
# docs/reference/stability.md has the rules. crds/tests/breaking.rs checks the CRDs and the REST API.
set -euo pipefail
shopt -s nullglob
cd "$(dirname "${BASH_SOURCE[0]}")/.."

buf=$(e2e/cluster/cluster tool buf)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Code that users generate from the public files must still compile. The other files describe stored data and
# calls between nodes, where the encoding matters. The name of a message selects the handler of a call between
# nodes, and buf does not compare the fields of a renamed message.
public='{"version": "v2", "breaking": {"use": ["FILE"], "ignore": ["trilith/internal"]}}'
internal='{"version": "v2", "breaking": {"use": ["WIRE", "MESSAGE_NO_DELETE", "RPC_NO_DELETE", "SERVICE_NO_DELETE"]}}'

# compare FOLDER BASELINE: the exit status is 100 if there is a breaking change.
compare() {
    local baseline rules
    baseline=$(realpath "$2")
    for rules in "$public" "$internal"; do
        env --chdir="$1" "$buf" breaking --config "$rules" --against "$baseline" || return
    done
}

# expect STATUS FILE EDIT: tests the rules with an edit of a small API.
expect() {
    local status=0 folder=$work/protos/trilith
    mkdir -p "$folder"/{v1,internal}
    echo 'syntax = "proto3"; package trilith.v1; message A { uint64 a = 1; }' >"$folder/v1/kv.proto"
    echo 'syntax = "proto3"; package trilith.v1; message B { uint64 b = 1; } service S { rpc R(B) returns (B); }' \
        'message C {}' >"$folder/internal/peer.proto"
    [ -e "$work/baseline.binpb" ] || env --chdir="$work/protos" "$buf" build --output "$work/baseline.binpb"
    sed -i "$3" "$folder/$2"
    compare "$work/protos" "$work/baseline.binpb" >"$work/log" 2>&1 || status=$?
    [ "$status" -eq "$1" ] || {
        echo "The check of $3 in $2 exited with $status, not $1: $(cat "$work/log")" >&2
        exit 1
    }
}

expect 0 v1/kv.proto 's/= 1;/= 1; bool c = 2;/'
expect 100 v1/kv.proto 's/ a = / c = /'
expect 0 internal/peer.proto 's/ b = / c = /'
expect 0 internal/peer.proto 's/uint64 b = 1/reserved 1/'
expect 100 internal/peer.proto 's/= 1/= 2/'
expect 100 internal/peer.proto 's/uint64/bytes/'
expect 100 internal/peer.proto 's/rpc R/rpc Q/'
expect 100 internal/peer.proto 's/message C/message D/'

env --chdir=proto "$buf" lint >&2

for release in e2e/fixtures/releases/*/; do
    baseline=${release}protos.binpb
    compare proto "$baseline" >&2 || {
        echo "The protos are not compatible with $baseline: see docs/reference/stability.md." >&2
        exit 1
    }
done
