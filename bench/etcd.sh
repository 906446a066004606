#!/usr/bin/env bash
# Builds etcd for the benchmarks into the user's cache folder, once, and prints the path of the program.
#
# bench/etcd/go.mod pins the version. That of conda-forge is too old for a fair comparison.
set -euo pipefail
cd "$(dirname "$0")/etcd"

tools=${XDG_CACHE_HOME:-$HOME/.cache}/trilith/tools
program=$tools/etcd-$(cat go.mod go.sum | sha256sum | cut -c 1-16)

if [ ! -x "$program" ]; then
    if ! command -v go >/dev/null; then
        echo "etcd is built from source: install Go $(sed -n 's/^go //p' go.mod) or newer, or pass --etcd PATH." >&2
        exit 1
    fi
    echo "Building etcd into $tools. This takes a few minutes." >&2
    mkdir -p "$tools"
    # An interrupted build must not leave an incomplete program.
    CGO_ENABLED=0 go build -mod=readonly -trimpath -ldflags '-s -w' -o "$program.new" go.etcd.io/etcd/server/v3
    mv "$program.new" "$program"
fi
echo "$program"
