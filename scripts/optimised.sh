#!/usr/bin/env bash
# Builds programs for shipping and for measurements into target/optimised: see docs/internals/decisions/0047.
#
#     scripts/optimised.sh PROGRAM...
#
# With PGO=yes, the compiler also uses a profile of our own benchmarks. For each new version, this builds
# twice and runs the benchmarks. It needs llvm-profdata with the LLVM version of rustc, which
# `rustup component add llvm-tools` installs. LLVM_PROFDATA is the path of another one.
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

# build FLAGS PROGRAM...: FLAGS is empty, or a file with further flags for rustc. With --target, the flags
# do not apply to build scripts and macros.
build() {
    local flags="$baseline, '-Clink-arg=$target/processor.o'${1:+, '@$1'}"
    shift
    cargo build --locked --workspace --exclude trilith-fuzz --profile dist "${assertions[@]}" \
        --target "$host" --config "build.rustflags=[$flags]" "${@/#/--bin=}"
}

if [ "${PGO:-}" != yes ]; then
    build '' "$@"
    exit
fi

profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}
"$profdata" --version >/dev/null 2>&1 ||
    fail "$profdata is missing: run \`rustup component add llvm-tools\`, or set LLVM_PROFDATA"

# The flags are in files, because build scripts would pass them on to C++ compilers, whose profiles have
# the format of another LLVM version.
profiles=$target/profiles
mkdir -p "$profiles"
# rustc keeps unused code in such a build, and that refers to parts of RocksDB which .cargo/cxx leaves out.
printf '%s\n' "-Cprofile-generate=$profiles/raw" -Clink-arg=-Wl,--gc-sections >"$profiles/generate"
build "$profiles/generate" trilith trilith-node trilith-bench

# Cargo does not notice a changed profile, so each profile has its own name.
profile=$profiles/$(sha256sum "$optimised/trilith-node" | cut -c 1-16)
if [ ! -e "$profile" ]; then
    rm -rf "$profiles/raw"
    # Code that no load runs is optimised for size, so all loads run. Some paths need more data.
    train=("$optimised/trilith-bench" run --systems trilith --quick --seconds 4 --folder "$profiles/bench")
    "${train[@]}"
    "${train[@]}" --keys 200000 uncached-get redis-hget redis-zadd
    # One file for each program.
    [ "$(find "$profiles/raw" -type f | wc -l)" -eq 3 ] || fail "a program ended without writing its profile"
    "$profdata" merge --output "$profile.profdata" "$profiles/raw"
    # The linker places code that was not run apart from the rest.
    printf '%s\n' "-Cprofile-use=$profile.profdata" -Clink-arg=-Wl,-z,keep-text-section-prefix >"$profile"
fi
build "$profile" "$@"
