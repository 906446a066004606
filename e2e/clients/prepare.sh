#!/usr/bin/env bash
# Downloads the Redis clients of other languages and the Kafka broker that the tests use into the user's
# cache folder, and prints the name and the folder of each.
#
# The versions are pinned, and a second run with the same versions does nothing. An interrupted
# download is repeated. Outside of CI, Go and Node.js are optional.
#
# With the argument `azurite`, it downloads only this emulator of Azure's storage, which is large.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

# Runs `install_NAME FOLDER`, unless the folder for these files exists.
prepare() {
    local name=$1 hash folder
    hash=$(cd "$here/$name" && cat "${@:2}" | sha256sum | cut -c 1-16)
    folder=${XDG_CACHE_HOME:-$HOME/.cache}/trilith/clients/$name-$hash
    if [ ! -e "$folder/whole" ]; then
        rm -rf "$folder"
        mkdir -p "$folder"
        "install_$name" "$folder" >&2
        touch "$folder/whole"
    fi
    echo "$name $folder"
}

install_jars() {
    # Only Maven's errors are of interest.
    mvn --quiet --batch-mode --file "$here/$1/pom.xml" dependency:copy-dependencies \
        -DincludeScope=runtime -DoutputDirectory="$2" -Dmdep.useRepositoryLayout=false
}
install_jedis() { install_jars jedis "$1"; }
install_spring() { install_jars spring "$1"; }
install_kafka() { install_jars kafka "$1"; }

install_go() { (cd "$here/go" && go build -o "$1" .); }

install_packages() {
    cp "$here/$1"/package*.json "$2"
    (cd "$2" && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error)
}
install_node() { install_packages node "$1"; }
install_azurite() { install_packages azurite "$1"; }

skip() {
    echo "$1 is not tested: this needs $2 or newer" >&2
    [ "${CI:-}" != true ]
}

if [ "${1:-}" = azurite ]; then
    prepare azurite package-lock.json
    exit
fi
echo "python $("$here/../../scripts/python.sh" clients/python "$here/python/requirements.txt")"
prepare jedis pom.xml
prepare spring pom.xml
prepare kafka pom.xml
# An older version of Go must not download another one.
export GOTOOLCHAIN=local
if (cd "$here/go" && go list -m) >/dev/null 2>&1; then
    prepare go go.mod go.sum rounds.go
else
    skip go-redis "Go $(sed -n 's/^go //p' "$here/go/go.mod")"
fi
if node -e 'process.exit(parseInt(process.versions.node) < 20 ? 1 : 0)' 2>/dev/null && command -v npm >/dev/null; then
    prepare node package-lock.json
else
    skip ioredis "Node.js 20"
fi
