#!/usr/bin/env bash
# Builds the web console if Node.js is installed, so that it is embedded in the node's binary. Does
# nothing if the console is up to date.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

skip() {
    echo "Building the node without the web console: $1" >&2
    [ "${CI:-}" != true ]
    exit
}

problem=$(./check-node.sh) || skip "$problem"

built=dist/index.html
if [ -e "$built" ]; then
    newer=$(find src public ./*.json ./*.ts ./*.html -newer "$built" -print -quit)
    [ -n "$newer" ] || exit 0
fi
first=$([ -e "$built" ] || echo yes)
npm ci --no-audit --no-fund --loglevel=error >/dev/null || skip "npm cannot download the packages."
npm run --silent build
# Vite may leave index.html unchanged, but its time must be newer than the sources.
touch "$built"
# After the first build, Cargo must run storage-node/node/build.rs again. CI builds the console
# before it runs Cargo, so it does not need this.
[ -z "$first" ] || [ "${CI:-}" = true ] || touch dist/.gitignore
