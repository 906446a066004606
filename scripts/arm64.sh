#!/usr/bin/env bash
# Cross-compiles the node for arm64, and runs e2e/release/smoke.sh with it under QEMU. The command line of
# this machine must have been built. It needs the cross compiler of Debian or Ubuntu.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

tuple=aarch64-unknown-linux-gnu
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
scripts/prerequisites.sh arm64 qemu

processor=$(scripts/processor.sh "$tuple" aarch64-linux-gnu-gcc "$target/$tuple")
CARGO_INCREMENTAL=0 cargo build --locked --package trilith-node --bin trilith-node --target "$tuple" \
    --config "target.$tuple.linker='aarch64-linux-gnu-gcc'" --config "$processor"

# The Cortex-A72 has only ARMv8.0 with these extensions.
PATH=$target/debug:$PATH e2e/release/smoke.sh \
    qemu-aarch64 -cpu cortex-a72 -L /usr/aarch64-linux-gnu "$target/$tuple/debug/trilith-node"
