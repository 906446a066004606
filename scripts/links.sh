#!/usr/bin/env bash
# Finds broken links: those of Markdown files to files and headings, and the paths and decisions that a
# document, a comment or a message names. Links to other sites are not checked.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# The anchors of a page, as GitHub derives them from its headings.
anchors() {
    sed -nE '/^```/,/^```/d; s/^#+ //p' "$1" | tr '[:upper:] ' '[:lower:]-' | LC_ALL=C tr -cd 'a-z0-9_\n-' |
        awk '{ print $0 (seen[$0] ? "-" seen[$0] : ""); seen[$0]++ }'
}

# check PLACE PATH[#ANCHOR]
check() {
    local path=${2%%#*}
    # A decision can be named by its number.
    if [ ! -e "$path" ] && ! compgen -G "$path-*.md" >/dev/null; then
        echo "$1: there is no file $path"
    elif [[ $2 = *.md#* ]] && ! grep -qxF -- "${2#*#}" <<<"$(anchors "$path")"; then
        echo "$1: there is no heading $2"
    fi
}

folders=$(git ls-tree -d --name-only HEAD | grep -v '^\.' | paste -sd '|')
broken=$(
    git grep -noP '(\]\(|^\[[^]]+\]: |src=")\K(?![a-z]+:)[^ )"]+' -- '*.md' | while IFS=: read -r page line link; do
        [[ $link != '#'* ]] || link=${page##*/}$link
        check "$page:$line" "$(dirname "$page")/$link"
    done
    git grep -InoP "(?<![\\w/.-])docs/[\\w/-]+\\.md(#[\\w-]+)?|\`\\K($folders)/[\\w/.-]+\\.(rs|sh|md|tsx?|yaml|toml)(?=\`)" |
        while IFS=: read -r file line path; do
            [ -e "$(dirname "$file")/$path" ] || check "$file:$line" "$path"
        done
    git grep -InoiP '\bdecisions?[ /]\K\d+((, | and )\d+)*' | while IFS=: read -r file line numbers; do
        for number in ${numbers//[^0-9]/ }; do
            check "$file:$line" "$(printf 'docs/internals/decisions/%04d' "$((10#$number))")"
        done
    done
)
[ -z "$broken" ] || { echo "$broken" >&2 && exit 1; }
