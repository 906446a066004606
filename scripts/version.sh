#!/usr/bin/env bash
# Prints the version of the workspace. Fails unless all that is released with it has the same one.
#
#     scripts/version.sh [TAG]     with a tag, the release must also be ready to be published
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)
problems=()

# expect FILE PREFIX: the first line that starts with the prefix continues with the version.
expect() {
    local found
    found=$(sed -nE "/^$2([0-9][^\"< ]*).*/{s//\1/p;q}" "$1")
    [ "$found" = "$version" ] || problems+=("$1 has the version ${found:-(none)}, but the workspace has $version.")
}

expect Cargo.toml 'keys = .* version = "'
expect Cargo.toml 'proto = .* version = "'
expect CHANGELOG.md '## '
expect Dockerfile 'ARG VERSION='
expect charts/trilith/Chart.yaml 'version: '
expect charts/trilith/Chart.yaml 'appVersion: '
expect clients/java/README.md '  <version>'
expect clients/java/pom.xml '  <version>'
expect clients/python/src/trilith/__init__.py '__version__ = "'
expect clients/typescript/package.json '  "version": "'
expect clients/typescript/package-lock.json '  "version": "'
expect examples/kafka/pom.xml '      <version>'
expect storage-node/console/package.json '  "version": "'

# The checks of compatibility pass for a release without fixtures.
while read -r release; do
    [ -d "e2e/fixtures/releases/$release" ] || problems+=("$release has no fixtures: run \`make fixtures\`.")
done < <(sed -nE 's/^## ([^ ]+) - [0-9]{4}-[0-9]{2}-[0-9]{2}$/\1/p' CHANGELOG.md)

if [ $# -gt 0 ]; then
    [ "$1" = "v$version" ] || problems+=("The tag is $1, but the workspace has the version $version.")
    grep -qE "^## $version - [0-9]{4}-[0-9]{2}-[0-9]{2}$" CHANGELOG.md ||
        problems+=("CHANGELOG.md has no date for $version.")
fi
if [ ${#problems[@]} -gt 0 ]; then
    printf '%s\n' "${problems[@]}" >&2
    exit 1
fi
echo "$version"
