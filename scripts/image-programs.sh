#!/usr/bin/env bash
# Compiles programs into /out. It runs in the build stages of the Dockerfile, which sets PROFILE and
# CARGO_TARGET_DIR.
#
#     scripts/image-programs.sh PROGRAM...
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Cargo compares modification times, but all clones on a machine share the target folder, and their files
# may be older than its contents. So all files get the time at which a build last saw other sources. Only
# the stage of the node has the built console.
stamp=$CARGO_TARGET_DIR/sources
checksum=$(find . -path ./storage-node/console/dist -prune -o -type f -exec sha256sum {} + | sort | sha256sum)
mkdir -p "$CARGO_TARGET_DIR"
[ "$(cat "$stamp" 2>/dev/null)" = "$checksum" ] || echo "$checksum" >"$stamp"
find . -type f -exec touch --reference "$stamp" {} +

if [ "$PROFILE" = dev ]; then
    folder=$CARGO_TARGET_DIR/debug
    # With --workspace, dependencies have the same features for all programs, and are compiled once.
    cargo build --locked --workspace --exclude trilith-fuzz "${@/#/--bin=}"
else
    folder=$CARGO_TARGET_DIR/optimised
    scripts/optimised.sh "$@"
fi

mkdir -p /out/data
for program in "$@"; do
    # Line tables are only for debuggers, and are most of a program's size. Function names are kept.
    strip --strip-debug -o "/out/$program" "$folder/$program"
done
