#!/usr/bin/env bash
# Makes this clone share compiled dependencies with the other clones of this user, and with CI: see
# docs/internals/decisions/0002. The settings are in a file, so that editors use them too.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

cache=${XDG_CACHE_HOME:-$HOME/.cache}/trilith
# Cargo builds RocksDB again if the path of the compiler changes, so all clones use one copy.
compiler=$cache/tools/cxx-$(sha256sum <.cargo/cxx | cut -c 1-16)
if [ ! -x "$compiler" ]; then
    install -D .cargo/cxx "$compiler.$$"
    mv "$compiler.$$" "$compiler"
fi
settings="# Written by scripts/build-cache.sh.
build.build-dir = \"$cache/build\"
env.HOST_CXX = \"$compiler\""
[ "$(cat .cargo/cache.toml 2>/dev/null)" = "$settings" ] || echo "$settings" >.cargo/cache.toml
