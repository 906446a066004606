#!/usr/bin/env bash
# Downloads the Redis clients of other languages and the Kafka broker that the tests use into the user's
# cache folder, and prints the name and the folder of each.
#
# The versions are pinned, and a second run with the same versions does nothing. An interrupted
# download is repeated.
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
        echo "Installing $name for tests into ${folder%/*}." >&2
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
prepare go go.mod go.sum rounds.go
prepare node package-lock.json
