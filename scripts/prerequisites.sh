#!/usr/bin/env bash
# Checks that this machine can build Trilith, and installs missing packages of the system.
#
#     scripts/prerequisites.sh [NEED...]     also checks these: see `check`
#
# It checks everything before it installs anything, and names what it installs. It starts no service.
#
# RocksDB is C++, and its Rust bindings are generated with libclang. So besides Rust, a build needs a C++
# compiler, clang with its headers, and libclang. Cargo downloads everything else.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
PATH=$PATH:/usr/sbin:/sbin

fail() {
    printf '%s\n' "$@" >&2
    exit 1
}

has() { type "$@" >/dev/null 2>&1; }

# has_version MINIMUM COMMAND...: compares the first version number that the command prints.
has_version() {
    [[ $("${@:2}" 2>/dev/null) =~ [0-9][0-9.]* ]] &&
        printf '%s\n' "$1" "${BASH_REMATCH[0]}" | sort --version-sort --check=silent
}

exists() {
    local file
    for file in "$@"; do
        [ ! -e "$file" ] || return 0
    done
    return 1
}

# Adds Debian's packages to `missing`, and what only the user can solve to `problems`.
missing=() problems=()
check() {
    case $1 in
        build)
            has cargo && has_version 1.100 rustc --version ||
                problems+=("Rust 1.100 or newer is missing: install it from https://rustup.rs, and open a new terminal.")
            has cc c++ || missing+=(g++)
            has clang clang++ || missing+=(clang)
            # The bindings search these folders.
            exists {"${LIBCLANG_PATH:-/usr/lib}",/usr/lib/llvm-*/lib,/usr/lib/*-linux-gnu,/usr/lib64,/usr/local/lib}/libclang{,-[0-9]*}.so* ||
                missing+=(libclang-dev)
            ;;
        root) [ "$(id -u)" -eq 0 ] || problems+=("These tests need root, for mounts and network namespaces.") ;;
        cluster) [ -n "${KUBECONFIG:-}" ] || { has kind && docker info >/dev/null 2>&1; } || check root ;;
        go)
            local version
            version=$(sed -n 's/^go //p' clients/go/go.mod)
            has_version "$version" go version || problems+=("Go $version or newer is missing: install it from https://go.dev/dl.")
            ;;
        node)
            local problem
            problem=$(storage-node/console/check-node.sh) || problems+=("$problem")
            ;;
        arm64)
            has aarch64-linux-gnu-g++ || missing+=(g++-aarch64-linux-gnu)
            [ -d "$(rustc --print target-libdir --target aarch64-unknown-linux-gnu)" ] ||
                problems+=("Rust's library for arm64 is missing: run \`rustup target add aarch64-unknown-linux-gnu\`.")
            ;;
        syft) has syft || problems+=("Syft is missing: install it from https://github.com/anchore/syft.") ;;
        micromamba)
            has micromamba || problems+=("micromamba is missing: install it from https://mamba.readthedocs.io, or start Docker.")
            ;;
        java)
            has_version 25 javac --version || problems+=("JDK 25 or newer is missing: install it from https://adoptium.net.")
            has_version 3.10 mvn --batch-mode --version ||
                problems+=("Maven 3.10 or newer is missing: install it from https://maven.apache.org.")
            ;;
        python)
            has_version 3.15 python3 --version && python3 -c 'import ensurepip, venv' 2>/dev/null ||
                problems+=("Python 3.15 or newer, with venv, is missing: install it from https://www.python.org.")
            ;;
        chromium)
            if ! grep -qsx ID=ubuntu /etc/os-release; then
                has chromium || missing+=(chromium)
            elif ! has chromium; then
                problems+=("Chromium is missing, and Ubuntu has it only as a snap: install it, and set CHROMIUM to its path.")
            fi
            ;;
        redis) has redis-server redis-cli || missing+=(redis-server redis-tools) ;;
        # This netcat closes the connection when its input ends.
        netcat) [[ $(nc -h 2>&1) = *-N* ]] || missing+=(netcat-openbsd) ;;
        nginx) has nginx || missing+=(nginx-light libnginx-mod-stream) ;;
        cni) exists {/usr/lib/cni,/opt/cni/bin,/usr/libexec/cni}/bridge || missing+=(containernetworking-plugins) ;;
        dockerd) has dockerd docker || missing+=(docker.io) ;;
        ip) has ip tc || missing+=(iproute2) ;;
        nft) has nft || missing+=(nftables) ;;
        promtool) has promtool || missing+=(prometheus) ;;
        qemu) has qemu-x86_64 || missing+=(qemu-user) ;;
        script) has script || missing+=(bsdutils) ;;
        sidekiq) has sidekiq || missing+=(ruby-sidekiq) ;;
        # All other programs have the name of their package.
        *) has "$1" || missing+=("$1") ;;
    esac
}

installed_packages() { dpkg-query --show --showformat '${db:Status-Status} ${Package}\n' | sed -n 's/^installed //p' | sort; }

# Debian starts the services of a new package, now and after each boot. Tests start their own servers.
install() {
    before=$(installed_packages) policy=
    trap disable_new_services EXIT
    trap 'exit 130' INT TERM HUP
    if [ ! -e /usr/sbin/policy-rc.d ]; then
        policy=/usr/sbin/policy-rc.d
        printf '#!/bin/sh\nexit 101\n' >"$policy"
        chmod +x "$policy"
    fi
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=600 install --yes --quiet \
        --no-install-recommends --no-remove "$@"
}

disable_new_services() {
    local file
    [ -z "$policy" ] || rm -f "$policy"
    installed_packages | comm -13 <(echo "$before") - | xargs -r dpkg-query --listfiles | while read -r file; do
        case $file in
            */lib/systemd/system/?*) rm -f /etc/systemd/system/*.wants/"${file##*/}" ;;
            /etc/init.d/?*) update-rc.d "${file##*/}" disable || true ;;
        esac
    done
}

case $(uname -sm) in
    "Linux x86_64" | "Linux aarch64") ;;
    *) fail "Trilith builds only on Linux (x86-64 or arm64), not on $(uname -sm): use a Linux container or virtual machine." ;;
esac
if [ "${1:-}" = --install ]; then
    install "${@:2}" </dev/null >&2
    exit
fi

for need in build "$@"; do
    check "$need"
done
root=(env)
[ "$(id -u)" -eq 0 ] || root=(sudo -n)
if [ ${#missing[@]} -gt 0 ]; then
    if ! has apt-get; then
        problems+=("These packages are missing (Debian's names): ${missing[*]}. Install those of your system.")
    elif ! "${root[@]}" true 2>/dev/null; then
        problems+=("Packages are missing. This command installs them with apt, and starts no service:"
            "    sudo scripts/prerequisites.sh --install ${missing[*]}")
    fi
fi
[ ${#problems[@]} -eq 0 ] || fail "$(printf '%s\n' "${problems[@]}" | awk '!seen[$0]++')"
if [ ${#missing[@]} -gt 0 ]; then
    echo "Installing with apt: ${missing[*]}. No service is started or enabled." >&2
    "${root[@]}" scripts/prerequisites.sh --install "${missing[@]}" ||
        fail "The installation failed. Install these packages, and run this again: ${missing[*]}"
fi
scripts/build-cache.sh
