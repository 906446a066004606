#!/usr/bin/env bash
# Builds the programs for the tests of all clients, from a module that uses the client as an
# application does.
#
#     clients/go/build.sh OUT
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

mkdir -p "$1"
out=$(cd "$1" && pwd)
# An older version of Go must not download another one.
export GOTOOLCHAIN=local GOWORK=off
if ! go list -m >/dev/null 2>&1; then
    echo "go: skipped, needs go $(sed -n 's/^go //p' go.mod) or newer"
    exit 3
fi
hash=$({ go version && find . -type f | LC_ALL=C sort | xargs sha256sum; } | sha256sum)
if [ "$(cat "$out/built" 2>/dev/null)" = "$hash" ]; then
    exit
fi

rm -rf "$out/package" "$out/application" "$out/built"
mkdir "$out/application"
cp -R . "$out/package"
cd "$out/application"
{
    go mod init application
    go mod edit -require=trilith.dev/client@v0.0.0 -replace=trilith.dev/client="$out/package"
    timeout 600 go build -mod=mod -o "$out" trilith.dev/client/{driver,examples/tour,examples/queue} &&
        mv "$out/queue" "$out/example"
} >build.log 2>&1 || {
    cat build.log >&2
    exit 1
}
echo "$hash" >"$out/built"
