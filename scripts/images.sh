#!/usr/bin/env bash
# Builds the images from the Dockerfile as archives that any cluster can load.
#
#   scripts/images.sh [--tag TAG] [--revision R] [--binaries FOLDER | --profile dist] [--out FOLDER] [IMAGE...]
#
# IMAGE is trilith-node, trilith-operator, trilith or trilith-shop (default: all four), or
# trilith-workload-checker, which is for tests, or trilith-celery and trilith-grpc for the examples with their own
# Dockerfile. The paths of the archives are printed, one per line. Another
# revision than that of the commit gives an image with another digest. The images are named
# local.test/IMAGE:TAG. This host does not exist, so a cluster never tries to pull a missing image.
#
# With Docker the build stages of the Dockerfile compile the programs, unless --binaries names a
# folder that has them. Without Docker, buildah builds the images with the programs from a folder (by
# default Cargo's), because compiling them again in a container would take many minutes. All other
# stages are the same.
#
# With Docker and without --binaries, this must also work on macOS: its bash 3.2 rejects "${empty[@]}".
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

registry=local.test
tag=dev
profile=dev
binaries=
revision=$(git rev-parse HEAD 2>/dev/null || echo unknown)
out=${XDG_CACHE_HOME:-$HOME/.cache}/trilith/images
selected=()
examples=()

say() { printf 'images: %s\n' "$*" >&2; }
fail() {
    say "$*"
    exit 1
}

while [ $# -gt 0 ]; do
    case $1 in
        --tag | --revision | --binaries | --profile | --out)
            [ $# -ge 2 ] || fail "$1 needs a value"
            printf -v "${1#--}" '%s' "$2"
            shift 2
            ;;
        trilith-node | trilith-operator | trilith | trilith-shop | trilith-workload-checker)
            selected+=("$1")
            shift
            ;;
        trilith-celery | trilith-grpc)
            examples+=("$1")
            shift
            ;;
        *) fail "$1 is not a known image; choose trilith-node, trilith-operator, trilith or trilith-shop" ;;
    esac
done
[ ${#selected[@]} -gt 0 ] || [ ${#examples[@]} -gt 0 ] || selected=(trilith-node trilith-operator trilith trilith-shop)

version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)
# Files in an image have the time of the commit, so that the same commit gives the same layers.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || echo 0)
export SOURCE_DATE_EPOCH
arguments=(--build-arg "VERSION=$version" --build-arg "REVISION=$revision")

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out"

# The programs of an image.
programs() {
    case $1 in
        trilith-node) echo trilith-node trilith ;;
        trilith-workload-checker) echo e2e-workload-checker ;;
        *) echo "$1" ;;
    esac
}

# Copies the programs and the CA certificates to a folder, as the build stages have them.
gather() {
    local image program authorities=/etc/ssl/certs/ca-certificates.crt
    mkdir -p "$work/programs/out/data"
    [ -f "$authorities" ] || fail "$authorities is missing: install the package ca-certificates"
    install -D --mode=644 "$authorities" "$work/programs$authorities"
    for image in "${selected[@]}"; do
        for program in $(programs "$image"); do
            [ -x "$binaries/$program" ] || fail "$binaries/$program is missing: make binaries builds it"
            [ -f "$work/programs/out/$program" ] || strip --strip-debug -o "$work/programs/out/$program" "$binaries/$program"
        done
    done
}

# Builds the image of an example in Python. With micromamba, this needs no registry.
example() {
    local name=$registry/$1:$tag context=$work/$1 built=${CARGO_TARGET_DIR:-target}/grpc
    say "building $1"
    cp -r "examples/${1#trilith-}" "$context"
    if [ "$1" = trilith-grpc ]; then
        examples/grpc/build.sh "$built" python go
        cp -r "$built"/{python,go,python/requirements.txt} "$context"
    fi
    if command -v micromamba >/dev/null && command -v dpkg-query >/dev/null; then
        replace_base_image "$context"
    fi
    if [ "$builder" = docker ]; then
        docker buildx build --load --tag "$name" "$context" >&2
        docker save --output "$work/image.tar" "$name"
    else
        build_with build --quiet --isolation chroot --tag "$name" "$context" >/dev/null
        build_with push --quiet --disable-compression "$name" "docker-archive:$work/image.tar:$name"
    fi
    finished "$1"
}

# Files from conda-forge and pip replace FROM and RUN of the Dockerfile in a folder.
replace_base_image() {
    local folder=$1 python from to=$1/root/usr/local
    python=$(scripts/prebuilt.sh python3.15)
    from=${python%/bin/*}
    base_files "$folder/root"
    mkdir -p "$to"/{bin,lib}
    strip -o "$to/bin/python" "$python"
    cp -a "$from"/lib/{python3.15,lib{bz2,crypto,expat,ffi,lzma,mpdec,ssl,uuid,z,zstd}.so*} "$to/lib"
    rm -rf "$to"/lib/python3.15/{config-*,ensurepip,idlelib,site-packages}
    "$python" -m pip install --quiet --disable-pip-version-check --root-user-action ignore \
        --target "$to/lib/python3.15/site-packages" --requirement "$folder/requirements.txt" >&2
    sed -i -e 's|^FROM .*|FROM scratch\nCOPY root /\nENV PATH=/usr/local/bin|' -e '/^RUN /d' "$folder/Dockerfile"
}

with_docker() {
    local image
    if [ -n "$binaries" ]; then
        gather
        tar -C "$work/programs" -c . | docker import - "$registry/programs:1" >/dev/null
        arguments+=(--build-arg "PREBUILT=$registry/programs:1")
        # Programs that were linked on this machine need its libraries.
        if command -v dpkg-query >/dev/null; then
            base_files "$work/base"
            tar -C "$work/base" -c . | docker import - "$registry/base:1" >/dev/null
            arguments+=(--build-arg "BASE=$registry/base:1")
        fi
    fi
    for image in "${selected[@]}"; do
        say "building $image"
        # With provenance, the archive would have an index in place of the image.
        docker buildx build --load --provenance=false --build-arg "PROFILE=$profile" "${arguments[@]}" \
            --target "$image" --tag "$registry/$image:$tag" . >&2
        docker save --output "$work/image.tar" "$registry/$image:$tag"
        finished "$image"
    done
}

# vfs and chroot also work in containers with restricted privileges. The storage is deleted with
# this script's folder.
build_with() { buildah --storage-driver vfs --root "$work/root" --runroot "$work/runroot" "$@"; }

with_buildah() {
    local image from
    binaries=${binaries:-${CARGO_TARGET_DIR:-target}/debug}
    gather
    base_files "$work/base"
    for image in base programs; do
        from=$(build_with from scratch)
        build_with add --quiet "$from" "$work/$image" / >/dev/null
        build_with commit --quiet --rm --timestamp "$SOURCE_DATE_EPOCH" "$from" "$registry/$image:1" >/dev/null
    done
    for image in "${selected[@]}"; do
        say "building $image"
        build_with build --quiet --isolation chroot --pull-never --timestamp "$SOURCE_DATE_EPOCH" \
            "${arguments[@]}" --build-arg "BASE=$registry/base:1" --build-arg "PREBUILT=$registry/programs:1" \
            --target "$image" --tag "$registry/$image:$tag" . >/dev/null
        build_with push --quiet "$registry/$image:$tag" "oci-archive:$work/image.tar:$registry/$image:$tag"
        finished "$image"
    done
}

# Creates a base image without a registry, from the libraries of this system that the programs are
# linked with. It has no shell.
base_files() {
    local folder=$1 package file
    mkdir -p "$folder"/{etc,tmp}
    chmod 1777 "$folder/tmp"
    printf 'root:x:0:0::/:/none\ntrilith:x:10001:10001::/var/lib/trilith:/none\n' >"$folder/etc/passwd"
    printf 'root:x:0:\ntrilith:x:10001:\n' >"$folder/etc/group"
    cp --dereference /etc/os-release "$folder/etc/os-release"
    command -v dpkg-query >/dev/null || fail "without Docker the base image is made from Debian's packages, so this needs Debian"
    for package in libc6 libgcc-s1 libstdc++6; do
        dpkg-query --listfiles "$package"
    done | grep -E '\.so(\.[0-9]+)?$' | grep -v -E '/(gconv|audit|gdb)/' | while read -r file; do
        install -d "$folder/$(dirname "$file")"
        # With a newer compiler, a link may lead to a library outside of its package.
        cp --dereference --preserve=mode "$file" "$folder/$file"
    done
    # Newer Debian versions list all files below /usr, but programs expect their loader in /lib or
    # /lib64.
    for file in lib lib64; do
        [ -e "$folder/$file" ] || [ ! -e "$folder/usr/$file" ] || ln -s "usr/$file" "$folder/$file"
    done
}

finished() {
    mv "$work/image.tar" "$out/$1-$tag.tar"
    echo "$out/$1-$tag.tar"
}

# The Docker package of Debian has no buildx.
if docker info >/dev/null 2>&1 && docker buildx version >/dev/null 2>&1; then
    builder=docker
else
    [ "$profile" = dev ] || fail "the profile $profile needs Docker with buildx"
    command -v buildah >/dev/null || fail "this needs Docker with buildx, or buildah: install one of them, and run this again"
    builder=buildah
fi
for image in ${examples[@]+"${examples[@]}"}; do
    example "$image"
done
[ ${#selected[@]} -eq 0 ] || "with_$builder"
