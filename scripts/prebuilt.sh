#!/usr/bin/env bash
# Downloads a program from conda-forge into the user's cache folder, once, and prints its path.
#
#     scripts/prebuilt.sh PROGRAM
#
# It fails if micromamba is not installed, or if there is no package. The caller then builds the program
# from source, which takes minutes.
set -euo pipefail

case $1 in
    cargo-deny | helm) packages=(cargo-deny=0.19.0 kubernetes-helm=3.19.0) ;;
    helm4) packages=(kubernetes-helm=4.2.0) ;;
    kube* | etcd | coredns) packages=(kubernetes-{server,node,client}"=${TRILITH_KUBERNETES_VERSION:-1.34.3}" etcd=3.4.16 coredns=1.8.4) ;;
    grpcurl) packages=(grpcurl=1.9.3) ;;
    buf) packages=(buf=1.66.0) ;;
    actionlint) packages=(actionlint=1.7.12) ;;
    shellcheck) packages=(shellcheck=0.11.0) ;;
    mdbook) packages=(mdbook=0.5.2) ;;
    python3.15) packages=(python=3.15 pip) ;;
    valkey-server) packages=(valkey-server=9.1.0) ;;
    kvrocks) packages=(kvrocks=2.14.0) ;;
    docker-compose | docker-buildx | nginx) packages=(docker-compose=5.5.1 docker-buildx=0.34.1 nginx=1.30.0) ;;
    *) exit 1 ;;
esac
tools=${XDG_CACHE_HOME:-$HOME/.cache}/trilith/tools
folder=$tools/conda-$(sha256sum <<<"${packages[*]}" | cut -c 1-16)
mkdir -p "$tools"
exec 9>"$tools/conda.lock"
flock 9
if [ ! -e "$folder/complete" ]; then
    command -v micromamba >/dev/null || exit 1
    echo "Downloading ${packages[*]} into $tools." >&2
    rm -rf "$folder"
    micromamba create --quiet --yes --root-prefix "$tools/conda" --prefix "$folder" \
        --override-channels --channel conda-forge "${packages[@]}" </dev/null >&2
    touch "$folder/complete"
fi
echo "$folder/bin/${1/#helm4/helm}"
