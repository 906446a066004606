#!/usr/bin/env bash
# Builds programs for shipping and for measurements into target/optimised: see docs/internals/decisions/0047.
#
#     scripts/optimised.sh PROGRAM...
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
host=$(rustc --print host-tuple)
processor=$(scripts/processor.sh "$host" cc "$target")
ln -sfn "$host/dist" "$target/optimised"

# The simulation needs the assertions of openraft, and its injected bugs. It is built alone, so that no other
# program gets them.
assertions=()
if [ "$*" = trilith-simulation ]; then
    assertions=(--config=profile.dist.package.{openraft,quorum-set,validit,trilith-safety-rules}.debug-assertions=true)
fi

# With --target, the flags do not apply to build scripts and macros.
cargo build --locked --workspace --exclude trilith-fuzz --profile dist "${assertions[@]}" --target "$host" \
    --config "$processor" "${@/#/--bin=}"
