#!/usr/bin/env bash
# Cross-compiles the node for arm64, and runs e2e/release/smoke.sh with it under QEMU. The command line of
# this machine must have been built. It needs the cross compiler of Debian or Ubuntu.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

tuple=aarch64-unknown-linux-gnu
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
scripts/prerequisites.sh arm64 qemu

# The processor baseline and its check are those of a release: see scripts/optimised.sh.
mkdir -p "$target/$tuple"
aarch64-linux-gnu-gcc -O2 -fPIC -c -o "$target/$tuple/processor.o" scripts/processor.c
CARGO_INCREMENTAL=0 cargo build --locked --package trilith-node --bin trilith-node --target "$tuple" \
    --config "target.$tuple.linker='aarch64-linux-gnu-gcc'" \
    --config "build.rustflags=['-Ctarget-feature=+aes,+crc', '-Clink-arg=$target/$tuple/processor.o']"

# The Cortex-A72 has only ARMv8.0 with these extensions.
PATH=$target/debug:$PATH e2e/release/smoke.sh \
    qemu-aarch64 -cpu cortex-a72 -L /usr/aarch64-linux-gnu "$target/$tuple/debug/trilith-node"
