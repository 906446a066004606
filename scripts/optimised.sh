#!/usr/bin/env bash
# Builds programs for shipping and for measurements into target/optimised: see docs/internals/decisions/0047.
#
#     scripts/optimised.sh PROGRAM...
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
host=$(rustc --print host-tuple)
optimised=$target/optimised

fail() {
    echo "$*" >&2
    exit 1
}

# processor.c checks for these instructions. RocksDB is compiled for them too, and needs the last ones
# of each line for its checksums.
case $host in
    x86_64-*-linux-*) baseline="'-Ctarget-cpu=x86-64-v3', '-Ctarget-feature=+pclmulqdq'" ;;
    aarch64-*-linux-*) baseline="'-Ctarget-feature=+aes,+crc'" ;;
    *) fail "Optimised builds support Linux on x86-64 and arm64, but not $host: use \`cargo build --release\`" ;;
esac
mkdir -p "$target"
cc -O2 -fPIC -c -o "$target/processor.o" scripts/processor.c
ln -sfn "$host/dist" "$optimised"

# The simulation needs the assertions of openraft. It is built alone, so that no other program gets them.
assertions=()
if [ "$*" = trilith-simulation ]; then
    assertions=(--config=profile.dist.package.{openraft,quorum-set,validit}.debug-assertions=true)
fi

# With --target, the flags do not apply to build scripts and macros.
cargo build --locked --workspace --exclude trilith-fuzz --profile dist "${assertions[@]}" --target "$host" \
    --config "build.rustflags=[$baseline, '-Clink-arg=$target/processor.o']" "${@/#/--bin=}"
