#!/usr/bin/env bash
# Downloads the Redis clients and applications of other languages and the Kafka broker that the tests use
# into the user's cache folder, and prints the name and the folder of each.
#
#     prepare.sh [NAME...]
#
# The versions are pinned, and a second run with the same versions does nothing. An interrupted
# download is repeated.
#
# Without names, it downloads all but `azurite`, a large emulator of Azure's storage, `load`, and
# what suites/run.py needs.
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

prepare_python() {
    local folder
    folder=$("$here/../../scripts/python.sh" "clients/$1" "$here/$2")
    echo "$1 $folder"
}

install_jars() {
    # Only Maven's errors are of interest.
    mvn --quiet --batch-mode --file "$here/$1/pom.xml" dependency:copy-dependencies \
        -DincludeScope=runtime -DoutputDirectory="$2" -Dmdep.useRepositoryLayout=false
}
install_jedis() { install_jars jedis "$1"; }
install_spring() { install_jars spring "$1"; }
install_spring-session() { install_jars spring-session "$1"; }
install_redisson() { install_jars redisson "$1"; }
install_kafka() { install_jars kafka "$1"; }

# An older version of Go must not download another one.
install_go() { (cd "$here/go" && GOTOOLCHAIN=local go build -o "$1" ./...); }
install_load() { GOTOOLCHAIN=local go -C "$here/load" build -o "$1" .; }
install_redis-exporter() { GOTOOLCHAIN=local go -C "$here/redis-exporter" build -o "$1" tool; }

# Only the source archives of the Python packages have their tests. The tests of asynq are built with
# the versions in its own go.mod.
install_suites() {
    local python archive asynq
    python=$(prepare_python python-suites suites/requirements.txt | cut -d ' ' -f 2-)
    "$python/bin/pip" download --quiet --disable-pip-version-check --no-deps --no-binary redis,rq \
        --requirement "$here/suites/sources.txt" --dest "$1"
    for archive in "$1"/*.tar.gz; do
        mkdir "${archive%-*}"
        tar --extract --file "$archive" --directory "${archive%-*}" --strip-components 1
    done
    go -C "$here/go" mod download github.com/hibiken/asynq
    asynq=$(go -C "$here/go" list -m -f '{{.Dir}}' github.com/hibiken/asynq)
    GOTOOLCHAIN=local go -C "$asynq" test -c -vet=off -o "$1/" . ./internal/rdb
}

install_packages() {
    cp "$here/$1"/package*.json "$2"
    (cd "$2" && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error)
}
install_node() { install_packages node "$1"; }
install_azurite() { install_packages azurite "$1"; }

[ $# -gt 0 ] ||
    set -- python python-applications python-outages jedis spring spring-session redisson kafka go redis-exporter node
for name in "$@"; do
    case $name in
        python) prepare_python python python/requirements.txt ;;
        python-applications) prepare_python python-applications python/applications.txt ;;
        python-outages) prepare_python python-outages python/outages.txt ;;
        python-suites) prepare_python python-suites suites/requirements.txt ;;
        suites) prepare suites sources.txt ../go/go.mod ;;
        go) prepare go go.mod go.sum rounds.go "$here"/go/*/*.go ;;
        load) prepare load go.mod go.sum "$here"/{load,../../clients/go{,/internal/wire}}/*.go ;;
        redis-exporter) prepare redis-exporter go.mod go.sum ;;
        node | azurite) prepare "$name" package-lock.json ;;
        *) prepare "$name" pom.xml ;;
    esac
done
