#!/usr/bin/env bash
# Packs the five clients for a release. It writes beside the sources, so scripts/release.sh runs it in a
# copy of them.
#
#     clients/pack.sh OUT
#
#     trilith-VERSION-py3-none-any.whl, trilith-VERSION.tar.gz   Python
#     trilith-npm-VERSION.tgz                                    TypeScript
#     trilith-client-VERSION.jar, .pom, -sources.jar             Java
#     trilith-go-VERSION.zip                                     Go: a folder for GOPROXY=file://FOLDER
#     trilith-{client,proto,keys}-VERSION.crate                  Rust
#
# npm accepts a trusted publisher only if the package names its repository. SOURCE_URL is that address.
set -euo pipefail
out=$(realpath "$1")
cd "$(dirname "${BASH_SOURCE[0]}")"
version=$(../scripts/version.sh)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

pack_python() {
    python3 -m venv "$work/python"
    "$work/python/bin/pip" install --quiet --disable-pip-version-check build==1.6.1
    # An sdist would contain links instead of their files.
    cp -R --dereference . "$work/sdist"
    # The wheel is built from the sdist, which proves that the sdist is complete.
    "$work/python/bin/python" -m build --outdir "$out" "$work/sdist"
    # flit renames a temporary file, which only its owner can read.
    chmod 644 "$out"/*.whl
}

pack_typescript() {
    cp ../../LICENSE-* .
    [ -z "${SOURCE_URL:-}" ] || npm pkg set repository.type=git repository.url="git+$SOURCE_URL.git"
    npm pack --pack-destination "$work"
    # The chart has the name that npm chooses.
    mv "$work/trilith-$version.tgz" "$out/trilith-npm-$version.tgz"
}

pack_java() {
    mvn --quiet --batch-mode -Doutput="$work/java" package
    cp "$work/java/trilith-client-$version"{,-sources}.jar "$out"
    cp pom.xml "$out/trilith-client-$version.pom"
}

# The module has the files that Go takes from the tag clients/go/vVERSION, so its checksum is the same:
# neither links nor other modules.
pack_go() {
    local module=trilith.dev/client
    local sources=$work/go/$module@v$version proxy=$work/proxy/$module/@v
    mkdir -p "$sources" "$proxy"
    cp -R . "$sources"
    find "$sources" -mindepth 2 -name go.mod -printf '%h\0' | xargs --null --no-run-if-empty rm -r
    (cd "$work/go" && find "$module@v$version" -type f | LC_ALL=C sort | zip -q -X "$proxy/v$version.zip" -@)
    cp go.mod "$proxy/v$version.mod"
    echo "{\"Version\":\"v$version\"}" >"$proxy/v$version.info"
    echo "v$version" >"$proxy/list"
    (cd "$work/proxy" && zip -q -X -r "$out/trilith-go-$version.zip" .)
}

# e2e/release/check.sh builds the crates.
pack_rust() {
    cargo package --locked --no-verify --allow-dirty --target-dir "$work/rust" \
        --package trilith-keys --package trilith-proto --package trilith-client
    cp "$work/rust/package"/*.crate "$out"
}

for language in python typescript java go rust; do
    echo "release: packing the client for $language" >&2
    (cd "$language" && "pack_$language") >"$work/log" 2>&1 &
    wait $! || { cat "$work/log" >&2 && exit 1; }
done
