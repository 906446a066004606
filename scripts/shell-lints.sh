#!/usr/bin/env bash
# Checks all tracked shell scripts with shellcheck, and the workflows with actionlint.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

if ! shellcheck=$(scripts/prebuilt.sh shellcheck); then
    scripts/prerequisites.sh shellcheck
    shellcheck=shellcheck
fi
actionlint=$(e2e/cluster/cluster tool actionlint)

programs() { git grep -InE '^#!.*[/ ](ba)?sh( |$)' | sed -n 's/:1:#!.*//p' | sort; }
libraries() { git ls-files '*.sh' | sort | comm -23 - <(programs); }

programs | xargs --delimiter '\n' "$shellcheck" --external-sources --source-path SCRIPTDIR
# A library shares its variables with the program that sources it.
libraries | xargs --delimiter '\n' "$shellcheck" --shell bash --exclude SC2034,SC2154
if git grep -InE '^ *# shellcheck disable=[^#]*$' >&2; then
    echo 'These directives need a reason: append "# REASON".' >&2
    exit 1
fi
"$actionlint" -shellcheck "$shellcheck" -pyflakes=
