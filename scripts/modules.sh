#!/usr/bin/env bash
# Fails if top-level modules of a crate import each other in a circle. Also checks the module graph of
# the storage node in docs/internals/architecture.md against the imports in the sources.
#
#   scripts/modules.sh            checks, and changes nothing
#   scripts/modules.sh --update   writes the graph to the document
#
# A line `router: disk raft` lists the modules that `router` imports. They are all further down.
# Imports of tests do not count.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# The order of the modules must not depend on the user's language.
export LC_ALL=C

# Prints `module imported-module` for the imports between the modules of a crate, and
# `module module` for each module. The second argument is a command of sed for the sources.
imports() {
    local file module exports
    # A type that lib.rs exports counts as its module: `crate::Operations` as `crate::operations`.
    exports=$(find "$1" -maxdepth 1 -name lib.rs -exec \
        sed -nE 's/^pub use ([a-z_]+)::([A-Za-z]+);$/s,\\bcrate::\2\\b,crate::\1,g;/p' {} +)
    find "$1" -name '*.rs' ! -name '*tests.rs' ! -path '*tests/*' ! -name lib.rs ! -name main.rs |
        while read -r file; do
            module=${file#"$1"/}
            module=${module%%/*}
            module=${module%.rs}
            echo "$module $module"
            # The tests of a file are its last module.
            sed -E "/^#\[cfg\(test\)\]$/{N;/\nmod [a-z_]+ \{$/Q}; s,^ *//.*,,; ${2:-}" "$file" | tr '\n' ' ' |
                # `crate::{a::A, b}` becomes `crate::a crate::b`.
                sed -E ":a; s/\bcrate::\{ *(\w+)[^{},]*(\{[^{}]*\})?,? */crate::\1 crate::{/; ta; $exports" |
                { grep -oE '\bcrate::\w+' || true; } | sed "s/^crate::/$module /"
        done | sort -u
}

# Prints the modules of a crate, each one above all modules that it imports.
modules() {
    imports "$@" | awk -v folder="$1" '
        { modules[$1] }
        $1 != $2 { imported[$1] = imported[$1] " " $2; importers[$2] = importers[$2] " " $1 }
        function level(module, path,    above, i, own) {
            if (index(path " ", " " module " ")) {
                circle = substr(path, index(path " ", " " module " "))
                print "Modules in " folder " import each other, each the one before it:" circle " " module >"/dev/stderr"
                exit 1
            }
            if (module in levels) return levels[module]
            for (i = split(importers[module], above); i > 0; i--)
                if (level(above[i], path " " module) >= own) own = levels[above[i]] + 1
            return levels[module] = own + 0
        }
        END {
            for (module in modules)
                print level(module), module (module in imported ? ":" imported[module] : "")
        }' | sort -k1,1n -k2 | sed 's/^[0-9]* /    /'
}

for manifest in */Cargo.toml */*/Cargo.toml; do
    folder=${manifest%/Cargo.toml}/src
    [ ! -d "$folder" ] || modules "$folder" >/dev/null
done
# The same for the parts of the operator's plan.
modules operator/src/cluster/plan 's,\bcrate::,,g; s,\bsuper::,crate::,g' >/dev/null

graph='```text'
for crate in server storage-node state-machine; do
    folder=storage-node/$crate/src
    [ "$crate" != storage-node ] || folder=storage-node/src
    graph+=$'\n'$crate$'\n'$(modules "$folder")
done
graph+=$'\n```'

page=docs/internals/architecture.md
current=$(sed '1,/^<!-- modules -->$/d; /^<!-- end of modules -->$/,$d' "$page")
if [ "$graph" = "$current" ]; then
    exit
elif [ "${1:-}" = --update ]; then
    changed=$(sed '/^<!-- modules -->$/q' "$page" && echo "$graph" && sed -n '/^<!-- end of modules -->$/,$p' "$page")
    echo "$changed" >"$page"
else
    diff <(echo "$current") <(echo "$graph") >&2 || true
    echo "The module graph in $page is out of date: scripts/modules.sh --update writes it" >&2
    exit 1
fi
