#!/usr/bin/env bash
# Runs a command that needs Docker with Compose, also on a machine without an engine or a registry.
#
#     e2e/docker/engine.sh COMMAND...
#     e2e/docker/engine.sh --prepare     only checks and installs what is needed
#
# If Docker is running, the command uses it. Otherwise this starts Debian's engine in network, mount and
# process namespaces of its own, and runs the command there with TRILITH_OFFLINE_ENGINE=yes. That engine
# has stand-ins for the images of Debian and nginx. Nothing of it is left afterwards.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
PATH=$PATH:/usr/sbin:/sbin

# Programs that were linked on this machine need the libraries of its release.
release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
system=${XDG_CACHE_HOME:-$HOME/.cache}/trilith/docker/$release.tar
cgroup=trilith-docker

fail() {
    echo "$*" >&2
    exit 1
}

prepare() {
    scripts/prerequisites.sh root micromamba dockerd debootstrap ip iptables
    compose=$(scripts/prebuilt.sh docker-compose)
    buildx=$(scripts/prebuilt.sh docker-buildx)
    nginx=$(scripts/prebuilt.sh nginx)
    [ ! -e "$system" ] || return 0
    echo "Creating $system with debootstrap, once for this machine." >&2
    mkdir -p "${system%/*}"
    # The mounts of debootstrap end with its namespace, also if it is interrupted.
    unshare --mount debootstrap --variant=minbase --include=wget "$release" "$work/system" >"$work/log" 2>&1 ||
        fail "debootstrap has failed: $(tail "$work/log")"
    tar -C "$work/system" --exclude='*.deb' --exclude='./var/lib/apt/lists/*' -cf "$system.$$" .
    mv "$system.$$" "$system"
}

install_plugins() {
    export DOCKER_CONFIG=$work/config
    mkdir -p "$DOCKER_CONFIG/cli-plugins"
    ln -s "$compose" "$DOCKER_CONFIG/cli-plugins"
    # The buildx of conda-forge reports version 0.0.0, which Compose rejects. The package knows better.
    local packages=("${buildx%/bin/*}"/conda-meta/docker-buildx-*.json) version
    version=$(cut -d - -f 3 <<<"${packages[0]##*/}")
    install /dev/stdin "$DOCKER_CONFIG/cli-plugins/docker-buildx" <<BASH
#!/bin/sh
[ "\$1" = docker-cli-plugin-metadata ] || exec "$buildx" "\$@"
"$buildx" "\$@" | sed 's/v0.0.0+unknown/v$version/'
BASH
}

start_engine() {
    local deadline=$((SECONDS + 300))
    ip link set lo up
    # The engine must not use the sockets and settings of the machine.
    mount -t tmpfs tmpfs /run
    [ ! -d /etc/docker ] || mount -t tmpfs tmpfs /etc/docker
    unset DOCKER_HOST DOCKER_CONTEXT
    dockerd --data-root "$work/data" --cgroup-parent "/$cgroup" >"$work/log" 2>&1 &
    until docker info >/dev/null 2>&1; do
        kill -0 $! 2>/dev/null && [ "$SECONDS" -lt "$deadline" ] || fail "Docker has not started: $(tail "$work/log")"
        sleep 0.2
    done
}

# The images get the names that the Dockerfile and compose.yaml ask for.
create_images() {
    local base prefix=${nginx%/bin/*} context=$work/nginx
    base=$(sed -n 's/^ARG BASE=//p' Dockerfile)
    docker import "$system" "$base" >/dev/null
    mkdir -p "$context"/{sbin,lib,var/{log,run,tmp}/nginx}
    cp "$prefix/sbin/nginx" "$context/sbin"
    cp "$prefix/lib/nginx/modules/ngx_stream_module.so" "$context/lib"
    ldd "$prefix/sbin/nginx" | awk -v prefix="$prefix" 'index($3, prefix) == 1 { print $3 }' | xargs cp -t "$context/lib"
    docker buildx build --quiet --tag "$(sed -n 's/^ *image: \(nginx:\)/\1/p' compose.yaml)" --file - "$context" >/dev/null <<DOCKERFILE
FROM $base
COPY . /opt/nginx
STOPSIGNAL SIGQUIT
CMD ["/opt/nginx/sbin/nginx", "-p", "/opt/nginx", "-c", "/etc/nginx/nginx.conf", "-e", "stderr", \
     "-g", "daemon off; user www-data; load_module lib/ngx_stream_module.so;"]
DOCKERFILE
}

clean_up() {
    rm -rf --one-file-system "$work"
    find /sys/fs/cgroup/{,*/}"$cgroup" -depth -type d -delete 2>/dev/null || true
}

if [ "$1" = --in-namespaces ]; then
    install_plugins
    start_engine
    create_images
    TRILITH_OFFLINE_ENGINE=yes "${@:2}"
elif { docker info && docker compose version; } >/dev/null 2>&1; then
    [ "$1" = --prepare ] || exec "$@"
else
    work=$(mktemp --directory)
    trap clean_up EXIT
    prepare
    [ "$1" != --prepare ] || exit 0
    export work compose buildx nginx
    # When the first process of the namespace ends, the kernel ends the engine and all containers.
    unshare --net --mount-proc --pid --kill-child e2e/docker/engine.sh --in-namespaces "$@"
fi
