#!/usr/bin/env bash
# Finds words that have no standard meaning in this field, and prints the term to use instead.
# CONTRIBUTING.md explains the rule.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Regular expressions for whole words, and the terms to use instead.
export WORDS='(door|doorway)s?=protocol, or listener for its socket
nobody|somebody|whoever=name the subject: a client, a node, no replica
of late=recently
so many=the number, or "this many"
under way=active, in progress
for want of=without
holds? still=does not change, is consistent
held no more=expired, released
broken off|called off=aborted, cancelled
taken back=undone, undrained
let go=released
patience=timeout
lanes?=connection, worker
outbox=send queue
troubles?=problem, failure
wild clocks?=clock skew, wrong clock
keeps the map=has a metadata replica
portion=reservation, part
wishes=requests
farewell=final response
(inner|leaf|root) pages?|trees? of pages|page[ _]count=tree node: a page is a response of a scan
(lock|memory|byte) leases?=validity, reservation, turn: a lease belongs to a Raft leader
shares? of (a|the) batch=sub-batch: a share is a part of a capacity'

# Not checked: other authors, and generated files.
others=(':!*.lock' ':!*-lock.json' ':!proto/*/src/generated/*' ':!e2e/fixtures/releases' ':!scripts/words.sh')

{ git grep -InowiE "$(cut -d = -f 1 <<<"$WORDS" | paste -sd '|')" -- . "${others[@]}" || [ $? -eq 1 ]; } |
    awk -F: '
        BEGIN { count = split(ENVIRON["WORDS"], words, "\n") }
        {
            found = 1
            for (i = 1; i <= count; i++) {
                split(words[i], word, "=")
                if (tolower($3) ~ "^(" word[1] ")$") print $1 ":" $2 ": \"" $3 "\": " word[2]
            }
        }
        END { exit found }' >&2

# Types that are named by a participle. `Shared` is the usual name for the state behind several handles.
# `Deleted` is a schema of the REST API.
participle='[A-Z][a-z]+[a-df-z]ed|Done|Found|Held|Kept|Known|Seen|Sent|Told'
if git grep -nowE "(struct|enum|trait|type) ($participle)" -- '*.rs' "${others[@]}" |
    grep -vE ' (Shared|Deleted)$' >&2; then
    echo "Name these types by nouns." >&2
    exit 1
fi

# Several bindings in one statement, such as `let (a, b) = (x, y);`, also without `let`.
# The group matches nested parentheses.
tuple='(?:^\s*(?:let )?|=> )\(.*\) = \((?:[^(),]|(\((?:[^()]|(?1))*\)))+,(?:[^()]|(?1))*\)[;,]'
if git grep -nP "$tuple" -- '*.rs' "${others[@]}" >&2; then
    echo "Use one statement for each binding." >&2
    exit 1
fi
