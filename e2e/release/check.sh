#!/usr/bin/env bash
# Installs each file of a release in an empty environment outside the repository, and uses it once
# against a node from the released archive. The clients get their dependencies as those of users do.
#
#     e2e/release/check.sh FOLDER [CHECK...]     FOLDER is the result of scripts/release.sh
#
# REGISTRY must be the same as for scripts/release.sh.
set -euo pipefail
dist=$(realpath "$1")
shift
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
[ $# -gt 0 ] || set -- checksums sboms node chart images python typescript java go rust

version=$("$here/../../scripts/version.sh")
helm=$("$here/../cluster/cluster" tool helm)
platform=linux-$(uname -m)
images=(trilith trilith-node trilith-operator trilith-shop)
work=$(mktemp -d)
clean_up() {
    jobs -p | xargs --no-run-if-empty kill 2>/dev/null || true
    wait
    # Go's module cache is read-only.
    chmod -R u+w "$work"
    rm -rf "$work"
}
trap clean_up EXIT
unset "${!TRILITH_@}" CARGO_TARGET_DIR

fail() {
    echo "release: $*" >&2
    exit 1
}

# await COMMAND...: repeats a command until it succeeds. The timeout only ends hangs.
await() {
    local deadline=$((SECONDS + 240))
    until "$@"; do
        [ "$SECONDS" -lt "$deadline" ] || fail "timeout: $*"
        sleep 0.2
    done
}

# has_licences COMMAND...: the command lists files, and both licences are among them.
has_licences() {
    [ "$("$@" | grep -cE 'LICENSE-(APACHE|MIT)$')" -eq 2 ] || fail "a licence is missing: $*"
}

# use KEY COMMAND...: the command puts the key with the value `hello KEY`, gets it, and prints the value.
use() {
    [ "$(timeout 240 "${@:2}" "$1")" = "hello $1" ] || fail "$1 did not read its value"
    [ "$(trilith get "$1")" = "hello $1" ] || fail "$1 did not write its value"
}

start_node() {
    local offset=$((10000 + RANDOM % 1000 * 10))
    tar -C "$work" -xzf "$dist/trilith-$version-$platform.tar.gz"
    has_licences ls "$work/trilith-$version-$platform"
    PATH=$work/trilith-$version-$platform:$PATH
    export TRILITH_ENDPOINT=127.0.0.1:$((7400 + offset))
    trilith-node --data "$work/data" --name release --create --port-offset "$offset" &>"$work/node.log" &
    await is_serving $!
}

is_serving() {
    kill -0 "$1" 2>/dev/null || fail "the node has exited: $(cat "$work/node.log")"
    trilith put archive hello >/dev/null 2>&1
}

check_checksums() {
    cd "$dist"
    sha256sum --check --strict SHA256SUMS
    diff <(find . -type f ! -name SHA256SUMS -printf '%P\n' | sort) <(cut -c 67- SHA256SUMS | sort)
}

check_sboms() {
    local name
    for name in "${images[@]}"; do
        jq --exit-status --arg version "$version" \
            '.bomFormat == "CycloneDX" and .metadata.component.version == $version and .components[0] != null' \
            "$dist/$name-$version-$platform.cdx.json"
    done
    for name in pkg:cargo/rocksdb@ pkg:npm/preact@; do
        grep -F "$name" "$dist/trilith-node-$version-$platform.cdx.json"
    done
}

check_node() { "$here/smoke.sh" trilith-node; }

# With all parts enabled, the chart uses exactly the released images.
check_chart() {
    local chart=$dist/trilith-$version.tgz image
    local options=(--kube-version 1.35.0 --set cluster.create=true --set shop.enabled=true)
    has_licences tar -tzf "$chart"
    "$helm" lint --strict "$chart" "${options[@]}"
    "$helm" template trilith "$chart" --include-crds "${options[@]}" >rendered.yaml
    grep -q '^kind: CustomResourceDefinition' rendered.yaml
    for image in "${images[@]}"; do
        echo "${REGISTRY:+$REGISTRY/}$image:$version"
    done | sort >expected
    sed -nE 's/.*(^ *image:|_IMAGE, value:) "?([^"} ]+).*/\2/p' rendered.yaml | sort -u | diff expected -
}

# vfs and chroot also work in containers with restricted privileges.
in_storage() { buildah --storage-driver vfs --root "$PWD/root" --runroot "$PWD/runroot" "$@"; }

# run_in CONTAINER COMMAND...: exits if the command fails, and returns 1 if its output is empty. On a busy
# machine, buildah can exit before it has copied the output.
run_in() {
    local output
    output=$(in_storage run --isolation chroot "$1" -- "${@:2}") || fail "$1 cannot run ${*:2}"
    [ -n "$output" ] && echo "$output"
}

check_images() {
    local image container entrypoint
    for image in "${images[@]}"; do
        container=$(in_storage from --quiet "oci-archive:$dist/$image-$version-$platform.oci.tar")
        entrypoint=$(in_storage inspect "$container" | jq --raw-output '.OCIv1.config.Entrypoint[0]')
        [ "$(await run_in "$container" "$entrypoint" --version)" = "$image $version" ] ||
            fail "$image has another version"
        if [[ $image = trilith || $image = trilith-node ]]; then
            [ "$(await run_in "$container" trilith --endpoint "$TRILITH_ENDPOINT" get archive)" = hello ] ||
                fail "$image did not read a value"
        fi
        in_storage rm "$container"
    done
}

check_python() {
    local wheel=$dist/trilith-$version-py3-none-any.whl sdist=$dist/trilith-$version.tar.gz
    has_licences unzip -Z1 "$wheel"
    has_licences tar -tzf "$sdist"
    cp "$here/hello.py" .
    python3 -m venv wheel
    wheel/bin/pip install "$wheel"
    use wheel wheel/bin/python hello.py
    python3 -m venv sdist
    sdist/bin/pip install "$sdist"
    use sdist sdist/bin/python hello.py
}

check_typescript() {
    echo '{}' >package.json
    npm install --no-audit --no-fund "$dist/trilith-npm-$version.tgz"
    has_licences ls node_modules/trilith
    ls node_modules/trilith/dist/index.d.ts
    cp "$here/hello.mjs" .
    use typescript node hello.mjs
}

# The dependencies are those that the released pom names.
check_java() {
    local name=$dist/trilith-client-$version
    has_licences unzip -Z1 "$name.jar"
    unzip -Z1 "$name-sources.jar" dev/trilith/Trilith.java
    cp "$name.pom" pom.xml
    mvn --quiet --batch-mode org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies \
        -DincludeScope=runtime -DoutputDirectory=lib
    use java java -cp "$name.jar:lib/*" "$here/Hello.java"
}

# Go would take this version from its module cache, if an earlier run had left it there.
check_go() {
    unzip -q "$dist/trilith-go-$version.zip" -d proxy
    has_licences unzip -Z1 "proxy/trilith.dev/client/@v/v$version.zip"
    GOPROXY=file://$PWD/proxy,file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)
    export GOPROXY GOMODCACHE=$PWD/modules GONOSUMDB=trilith.dev GOWORK=off
    mkdir application
    cd application
    cp "$here/hello.go" .
    go mod init hello
    go get "trilith.dev/client@v$version"
    go build -mod=mod -trimpath
    use go ./hello
}

check_rust() {
    local crate
    cat >Cargo.toml <<TOML
[package]
name = "hello"
edition = "2024"

[dependencies]
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
trilith-client = "=$version"

[profile.dev]
debug = false

[patch.crates-io]
TOML
    for crate in trilith-{client,proto,keys}; do
        tar -xzf "$dist/$crate-$version.crate"
        has_licences ls "$crate-$version"
        echo "$crate = { path = \"$crate-$version\" }" >>Cargo.toml
    done
    install -D "$here/hello.rs" src/main.rs
    cargo build
    use rust target/debug/hello
}

start_node
for check in "$@"; do
    mkdir "$work/$check"
    # In a condition, the function would continue after a failed command.
    (cd "$work/$check" && "check_$check") >"$work/log" 2>&1 &
    wait $! || fail "the check $check has failed:"$'\n'"$(tail -n 50 "$work/log")"
    echo "ok  $check"
done
