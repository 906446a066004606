#!/usr/bin/env bash
# Builds the documents into a static site with a search, in target/site, and checks its links.
#
# The site has the folders of the repository, so the same links work here and on a page of the repository.
# The order of its pages is that of docs/README.md.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

site=$(realpath -m "${CARGO_TARGET_DIR:-target}")/site
mdbook=$(scripts/prebuilt.sh mdbook || scripts/cargo-tool.sh mdbook 0.5.2 --no-default-features --features search)
book=$(mktemp -d)
trap 'rm -rf "$book"' EXIT

# The files that these pages link to, relative to the current folder.
linked_files() {
    local page
    for page in "$@"; do
        { grep -oP '(\]\(|^\[[^]]+\]: |src=")\K(?![a-z]+:)[^ )"#]+' "$page" || true; } |
            sed "s|^|$(dirname "$page")/|" | xargs -r realpath --canonicalize-missing --relative-to=.
    done
}

# entry INDENT PAGE
entry() { echo "$1- [$(sed -n '1s/^# //p' "$2")]($2)"; }

mapfile -t pages < <(git ls-files '*.md')
{ printf '%s\n' "${pages[@]}" && linked_files "${pages[@]}"; } | sort -u | xargs git ls-files -- |
    xargs cp --parents --target-directory "$(mkdir "$book/src" && echo "$book/src")"

# Each page is listed once: under the first heading of the index that names it, or under the README of its folder.
declare -A listed=([README.md]=yes [docs/README.md]=yes)
list() {
    local page=$1 other
    [[ $page = *.md && -z ${listed[$page]:-} ]] || return 0
    listed[$page]=yes
    entry '' "$page"
    [[ $page = */README.md ]] || return 0
    for other in "${pages[@]}"; do
        [[ $other = "${page%README.md}"* && -z ${listed[$other]:-} ]] || continue
        listed[$other]=yes
        entry '  ' "$other"
    done
}
{
    printf '%s\n' '[Trilith](README.md)' '[Contents and emergencies](docs/README.md)'
    while read -r line; do
        case $line in
            '## In an emergency') is_skipped=yes ;;
            '## '*) is_skipped= && printf '\n# %s\n\n' "${line#'## '}" ;;
            *']('*)
                [ -z "${is_skipped:-}" ] || continue
                while read -r link; do
                    list "$(realpath --relative-to=. "docs/$link")"
                done < <(grep -oP '\]\(\K[^)#]+' <<<"$line")
                ;;
        esac
    done <docs/README.md
    printf '\n# Other pages\n\n'
    for page in "${pages[@]}"; do list "$page"; done
} >"$book/src/SUMMARY.md"

cat >"$book/book.toml" <<'TOML'
[book]
title = "Trilith"

[build]
create-missing = false
# They would rename each README, but not the links to it.
use-default-preprocessors = false

[output.html]
no-section-label = true
fold = { enable = true, level = 0 }
playground = { runnable = false }
print = { enable = false }
TOML
MDBOOK_LOG=warn "$mdbook" build --dest-dir "$site" "$book"

cd "$site"
broken=$(find . -name '*.html' ! -name 404.html -exec grep -oHP ' (href|src)="\K(?![a-z]+:)[^"#]+' {} + |
    while IFS=: read -r page link; do [ -f "${page%/*}/$link" ] || echo "$page: there is no file $link"; done)
[ -z "$broken" ] || { echo "$broken" >&2 && exit 1; }
echo "The site is in $site: open index.html."
