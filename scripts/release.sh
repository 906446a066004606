#!/usr/bin/env bash
# Fills dist/ with the files of a release page:
#
#   trilith-VERSION-PLATFORM.tar.gz   programs, a systemd unit and settings for machines without Kubernetes
#   IMAGE-VERSION-PLATFORM.oci.tar    the images
#   trilith-VERSION.tgz               the Helm chart
#   the five clients                  see clients/pack.sh
#   IMAGE-VERSION-PLATFORM.cdx.json   the SBOM of each image and its programs (CycloneDX)
#   SHA256SUMS                        the checksums of these files
#
#   scripts/release.sh [--development] --docker   compiles in the Dockerfile, and uses its base image
#   scripts/release.sh [--development] FOLDER     takes optimised programs, and the libraries of this machine
#
# --development accepts programs for any processor, to try this script.
# REGISTRY is where the images will be published. It becomes the chart's default for `image.registry`.
set -euo pipefail
shopt -s globstar
development=
[ "${1:-}" != --development ] || { development=yes && shift; }
in_docker=
if [ "$1" = --docker ]; then
    in_docker=yes
else
    built=$(realpath "$1")
fi
cd "$(dirname "${BASH_SOURCE[0]}")/.."

programs=(trilith trilith-node trilith-operator trilith-shop)
version=$(scripts/version.sh)
platform=$(uname -s | tr '[:upper:]' '[:lower:]')-$(uname -m)
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() {
    echo "release: $*" >&2
    exit 1
}

if [ -n "$in_docker" ]; then
    scripts/prerequisites.sh syft
    scripts/images.sh --tag "$version" --profile dist --out "$work/images" >/dev/null
    # The archive gets the same programs, so they do not need the C library of this machine.
    built=$work/programs
    mkdir "$built"
    for program in "${programs[@]}"; do
        container=$(docker create "local.test/$program:$version")
        docker cp "$container:/usr/local/bin/$program" "$built"
        docker rm "$container" >/dev/null
    done
else
    scripts/images.sh --tag "$version" --binaries "$built" --out "$work/images" >/dev/null
fi

# Programs run on the oldest supported processor, and explain why they do not run on an older one.
if [ "$(uname -m)" = x86_64 ] && [ -z "$development" ]; then
    for program in "${programs[@]}"; do
        qemu-x86_64 -cpu Haswell "$built/$program" --help >/dev/null 2>"$work/errors" ||
            fail "$program does not run on a Haswell processor: $(tail -n 3 "$work/errors")"
        refusal=$(qemu-x86_64 -cpu Nehalem "$built/$program" --help 2>&1 || true)
        [[ $refusal = *"needs a processor with"* ]] ||
            fail "$program does not refuse a Nehalem processor: $refusal"
    done
fi

rm -rf dist
mkdir dist

name=trilith-$version-$platform
mkdir "$work/$name"
for program in trilith trilith-node; do
    strip --strip-debug -o "$work/$name/$program" "$built/$program"
done
cp LICENSE-APACHE LICENSE-MIT storage-node/node/packaging/trilith.service storage-node/node/packaging/trilith.yaml "$work/$name"
tar -C "$work" --owner=0 --group=0 -czf "dist/$name.tar.gz" "$name"

for image in "${programs[@]}"; do
    archive=$work/images/$image-$version.tar
    format=oci-archive
    ! tar -tf "$archive" manifest.json &>/dev/null || format=docker-archive
    skopeo copy --quiet "$format:$archive" "oci-archive:dist/$image-$version-$platform.oci.tar:local.test/$image:$version"
done

# A copy of the sources, because the next steps write beside them.
mkdir "$work/source"
git ls-files -z --cached --others --exclude-standard |
    tar --create --null --files-from - --ignore-failed-read | tar -C "$work/source" -x

helm=$(e2e/cluster/cluster tool helm)
sed -i "s|^  registry: \"\"$|  registry: \"${REGISTRY:-}\"|" "$work/source/charts/trilith/values.yaml"
cp LICENSE-APACHE LICENSE-MIT "$work/source/charts/trilith"
"$helm" package "$work/source/charts/trilith" --destination dist >/dev/null

"$work/source/clients/pack.sh" dist

cyclonedx=$(scripts/cargo-tool.sh cargo-cyclonedx 0.5.10)
(
    cd "$work/source"
    "$cyclonedx" cyclonedx --quiet --format json --spec-version 1.5 --describe binaries --no-build-deps
)
# `--omit dev` would also omit Preact, which development packages depend on too.
(cd storage-node/console && npm sbom --sbom-format cyclonedx --package-lock-only) |
    jq 'del(.components[] | select(any(.properties[]; .name == "cdx:npm:package:development")))' >"$work/console.json"
for image in "${programs[@]}"; do
    stem=dist/$image-$version-$platform
    sboms=("$work/source"/**/"${image}_bin.cdx.json")
    [ "$image" != trilith-node ] || sboms+=("$work/source"/**/trilith_bin.cdx.json "$work/console.json")
    # Only the base image of the Dockerfile has a package database.
    if [ -n "$in_docker" ]; then
        SYFT_CHECK_FOR_APP_UPDATE=false SYFT_FILE_METADATA_SELECTION=none \
            syft scan "oci-archive:$stem.oci.tar" --output "cyclonedx-json@1.5=$work/base.json"
        sboms+=("$work/base.json")
    fi
    # The first SBOM gets the components of the others.
    jq --slurp '.[0] + {components: [.[].components[]] | unique_by(."bom-ref")}' "${sboms[@]}" >"$stem.cdx.json"
done

(cd dist && sha256sum -- * >SHA256SUMS)
printf '%s\n' dist/*
