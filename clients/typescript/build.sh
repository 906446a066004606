#!/usr/bin/env bash
# Builds the npm package, installs it into an empty environment, and creates the programs for the tests
# that all clients share. Does nothing if the sources have not changed.
#
#     clients/typescript/build.sh OUT
#
#     OUT/trilith-VERSION.tgz             the package
#     OUT/driver, OUT/tour, OUT/example   programs that use it
#     OUT/test                            the tests that only this language needs
set -euo pipefail

oldest_node=26

mkdir -p "$1"
out=$(cd "$1" && pwd)
cd "$(dirname "${BASH_SOURCE[0]}")"

skip() {
    echo "typescript: skipped, needs Node.js $oldest_node or newer, and npm"
    exit 3
}
command -v node >/dev/null && command -v npm >/dev/null || skip
node=$(node --version)
[ "$(printf '%s\n%s\n' "$oldest_node" "${node#v}" | sort --version-sort | head -n 1)" = "$oldest_node" ] || skip

sources=(src test driver examples ./*.js ./*.json build.sh ../proto/client.desc)
hash=$({
    echo "$node"
    find "${sources[@]}" -type f ! -name descriptors.ts -print0 | sort --zero-terminated | xargs --null sha256sum
} | sha256sum)
[ "$(cat "$out/built" 2>/dev/null)" != "$hash" ] || exit 0
rm -rf "$out"
build=$out/build/typescript
environment=$out/environment
package=$environment/node_modules/trilith
mkdir -p "$build" "$out/build/proto" "$package"

cp ../proto/client.desc "$out/build/proto"
cp -R src ./*.js ./*.json "$build"
# The script `prepare` of the package builds it, as in an installation from the checkout.
(cd "$build" && timeout 300 npm pack --loglevel=error --pack-destination "$out" >"$out/log") ||
    { cat "$out/log" >&2 && exit 1; }

tar --extract --gzip --file "$out"/trilith-*.tgz --directory "$package" --strip-components 1
cp package-lock.json "$package"
(cd "$package" && timeout 300 npm ci --omit=dev --prefer-offline --ignore-scripts --no-audit --no-fund \
    --loglevel=error >/dev/null)
echo '{ "type": "module" }' >"$environment/package.json"
cp driver/driver.ts examples/*.ts test/*.js "$environment"
(
    cd "$environment"
    "$build/node_modules/.bin/tsc" --strict --noUncheckedIndexedAccess --target ES2025 --module NodeNext \
        --typeRoots "$build/node_modules/@types" --types node ./*.ts
)
program() {
    printf '#!/bin/sh\nexec node "%s" "$@"\n' "$environment/$2" >"$out/$1"
    chmod +x "$out/$1"
}
program driver driver.js
program test arguments.test.js
program tour tour.js
program example live-config.js
echo "$hash" >"$out/built"
