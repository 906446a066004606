#!/usr/bin/env bash
# Fills dist/ with the files of a release page:
#
#   trilith-VERSION-PLATFORM.tar.gz   programs, a systemd unit and settings for machines without Kubernetes
#   IMAGE-VERSION-PLATFORM.oci.tar    the images
#   trilith-VERSION.tgz               the Helm chart
#   the five clients                  see clients/pack.sh
#   PROGRAM.cdx.json                  the SBOM of each program and of the web console (CycloneDX)
#   SHA256SUMS                        the checksums of these files
#
#   scripts/release.sh FOLDER                 FOLDER has the optimised programs
#   scripts/release.sh --development FOLDER   accepts programs for any processor, to try this script
#
# REGISTRY is where the images will be published. It becomes the chart's default for `image.registry`.
set -euo pipefail
shopt -s globstar
development=
[ "${1:-}" != --development ] || { development=yes && shift; }
built=$(realpath "$1")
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
cp LICENSE-APACHE LICENSE-MIT storage-node/packaging/trilith.service storage-node/packaging/trilith.yaml "$work/$name"
tar -C "$work" --owner=0 --group=0 -czf "dist/$name.tar.gz" "$name"

scripts/images.sh --tag "$version" --binaries "$built" --out "$work/images" >/dev/null
for archive in "$work/images"/*.tar; do
    mv "$archive" "dist/$(basename "$archive" .tar)-$platform.oci.tar"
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
for program in "${programs[@]}"; do
    mv "$work/source"/**/"${program}_bin.cdx.json" "dist/$program.cdx.json"
done
if [ -e storage-node/console/dist/index.html ]; then
    (cd storage-node/console && npm sbom --sbom-format cyclonedx --omit dev --package-lock-only) >dist/trilith-console.cdx.json
fi

(cd dist && sha256sum -- * >SHA256SUMS)
printf '%s\n' dist/*
