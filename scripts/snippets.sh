#!/usr/bin/env bash
# Checks that the code in documents equals that of the examples, which the tests run.
#
#   scripts/snippets.sh            checks, and changes nothing
#   scripts/snippets.sh --update   writes the code to the documents
#
# The comment `<!-- FILE [SECTION] -->` is followed by the code between the comment `[SECTION]` and the
# next one of this form in the file.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# with_current_code PAGE
with_current_code() {
    awk '
    function fail(message) {
        print FILENAME ":" FNR ": " message >"/dev/stderr"
        exit 1
    }
    # Prints a section of a file without its indentation.
    function section(file, name,    line, marker, inside, found, lines, count, least, i) {
        while ((getline line <file) > 0) {
            if (line ~ /^[ \t]*(#|\/\/) \[[a-z]+\]$/) {
                marker = line
                gsub(/.*\[|\]$/, "", marker)
                inside = marker == name
                found += inside
            } else if (inside) {
                lines[++count] = line
            }
        }
        close(file)
        if (!found) fail("there is no section [" name "] in " file)
        while (count > 0 && lines[count] ~ /^[ \t]*$/) count--
        least = 1000
        for (i = 1; i <= count; i++)
            if (match(lines[i], /[^ \t]/) && RSTART < least) least = RSTART
        for (i = 1; i <= count; i++) print substr(lines[i], least)
    }
    /^<!-- [^ ]+ \[[a-z]+\] -->$/ {
        file = $2
        name = substr($3, 2, length($3) - 2)
        print
        getline
        if ($0 !~ /^```[a-z]+$/) fail("the code must follow")
        print
        section(file, name)
        while ((getline) > 0 && $0 != "```") continue
    }
    { print }' "$1"
}

status=0
for page in $(git grep -lE '^<!-- [^ ]+ \[[a-z]+\] -->$' -- '*.md'); do
    code=$(with_current_code "$page")
    if [ "${1:-}" = --update ]; then
        echo "$code" >"$page"
    elif ! diff "$page" <(echo "$code") >&2; then
        echo "The code in $page is out of date: scripts/snippets.sh --update writes it" >&2
        status=1
    fi
done
exit "$status"
