#!/usr/bin/env bash
# Prints the setting of Cargo for the oldest supported processor, and compiles the check for it into a folder.
#
#     scripts/processor.sh TARGET_TUPLE C_COMPILER FOLDER
set -euo pipefail

# processor.c checks for these instructions. RocksDB is compiled for them too, and needs the last ones
# of each line for its checksums.
case $1 in
    x86_64-*-linux-*) baseline="'-Ctarget-cpu=x86-64-v3', '-Ctarget-feature=+pclmulqdq'" ;;
    aarch64-*-linux-*) baseline="'-Ctarget-feature=+aes,+crc'" ;;
    *)
        echo "Optimised builds support Linux on x86-64 and arm64, but not $1: use \`cargo build --release\`" >&2
        exit 1
        ;;
esac
mkdir -p "$3"
"$2" -O2 -fPIC -c -o "$3/processor.o" "$(dirname "${BASH_SOURCE[0]}")/processor.c"
echo "build.rustflags=[$baseline, '-Clink-arg=$3/processor.o']"
