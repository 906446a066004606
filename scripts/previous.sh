#!/usr/bin/env bash
# Prepares an earlier revision for `make test-upgrade`, and prints the folder with its programs and
# its chart.
#
#     scripts/previous.sh [REVISION]     default: the newest release
#
# The programs are kept until a revision has other sources.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

cache=${XDG_CACHE_HOME:-$HOME/.cache}/trilith
out=$cache/previous
programs=(trilith-node trilith-operator trilith)
sources=(.cargo Cargo.lock Cargo.toml cli clients/rust crds issuer operator proto storage-node)

say() { printf 'previous: %s\n' "$*" >&2; }

# Builds in the current folder. With --workspace, dependencies have the same features as in other builds.
build() {
    scripts/build-cache.sh
    cargo build --locked --workspace --exclude trilith-fuzz "${programs[@]/#/--bin=}" >&2
    for program in "${programs[@]}"; do
        strip --strip-debug -o "$out/bin/$program" "${CARGO_TARGET_DIR:-target}/debug/$program"
    done
}

# Cargo compares paths and modification times, so the checkout is permanent.
build_in_checkout() (
    checkout=$cache/previous-source
    git init --quiet "$checkout"
    git -C "$checkout" fetch --quiet --update-shallow "$PWD" "$commit"
    git -C "$checkout" checkout --quiet --force --detach FETCH_HEAD
    git -C "$checkout" clean --quiet --force -d
    cd "$checkout"
    # These programs must not replace those of the working tree.
    unset CARGO_TARGET_DIR
    build
)

revision=${1:-$(git for-each-ref --count=1 --sort=-version:refname --format='%(refname:short)' 'refs/tags/v[0-9]*')}
if [ -z "$revision" ]; then
    # Without tags, a release is the commit that wrote its fixtures. In a shallow clone, that would be HEAD.
    [ "$(git rev-parse --is-shallow-repository)" = false ] || {
        say "the last release is not in this shallow clone: run git fetch --unshallow"
        exit 1
    }
    # The history also has fixtures that were deleted.
    revision=$(git ls-files 'e2e/fixtures/releases/*/time' | xargs -r git log -1 --format=%h --)
fi
revision=${revision:-HEAD}
commit=$(git rev-parse --quiet --verify "$revision^{commit}") || {
    say "$revision is not a revision of this repository"
    exit 1
}

mkdir -p "$out/bin"
stamp=$(git ls-tree "$commit" -- "${sources[@]}")
if [ "$(cat "$out/sources" 2>/dev/null)" != "$stamp" ]; then
    rm -f "$out/sources"
    if git diff --quiet "$commit" -- "${sources[@]}"; then
        say "$revision has the same programs as the working tree"
        build
    else
        say "building the programs of $revision"
        build_in_checkout
    fi
    echo "$stamp" >"$out/sources"
fi

# The scenario reads the supported cluster version from the source file.
rm -rf "$out/charts" "$out/storage-node"
git archive "$commit" charts/trilith storage-node/control/src/lib.rs | tar -x -C "$out"
echo "$commit" >"$out/commit"
echo "$out"
