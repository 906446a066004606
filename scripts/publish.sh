#!/usr/bin/env bash
# Pushes the images and the chart of a release to a registry, and signs them.
#
#     scripts/publish.sh FOLDER REGISTRY [OPTION OF cosign...]
#
#     REGISTRY/IMAGE:VERSION                an index of both architectures
#     REGISTRY/IMAGE:VERSION-ARCHITECTURE   one of its images, with the SBOM as an attestation
#     REGISTRY/charts/trilith:VERSION       the chart
#
# FOLDER has the results of scripts/release.sh for both architectures. This needs cosign, helm, skopeo and
# Docker's buildx, and a login. Without options, cosign signs with the identity of the workflow.
set -euo pipefail
shopt -s inherit_errexit
dist=$1
registry=$2
cosign_options=(--yes "${@:3}")
version=$("$(dirname "${BASH_SOURCE[0]}")/version.sh")
images=(trilith trilith-node trilith-operator trilith-shop)
architectures=(x86_64 aarch64)

# by_digest NAME:TAG: prints NAME@DIGEST, because a tag can move.
by_digest() {
    local digest
    digest=$(skopeo inspect --raw "docker://$1" | sha256sum | cut -d ' ' -f 1)
    echo "${1%:*}@sha256:$digest"
}

publish_image() {
    local name=$registry/$1:$version architecture stem member index members=()
    for architecture in "${architectures[@]}"; do
        stem=$dist/$1-$version-linux-$architecture
        skopeo copy --quiet "oci-archive:$stem.oci.tar" "docker://$name-$architecture"
        member=$(by_digest "$name-$architecture")
        cosign attest "${cosign_options[@]}" --type cyclonedx --predicate "$stem.cdx.json" "$member"
        members+=("$member")
    done
    docker buildx imagetools create --tag "$name" "${members[@]}"
    index=$(by_digest "$name")
    cosign sign "${cosign_options[@]}" --recursive "$index"
}

for image in "${images[@]}"; do
    publish_image "$image"
done
# The image of the command line has the name of the chart.
helm push "$dist/trilith-$version.tgz" "oci://$registry/charts"
chart=$(by_digest "$registry/charts/trilith:$version")
cosign sign "${cosign_options[@]}" "$chart"
