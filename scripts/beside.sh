#!/usr/bin/env bash
# Runs two commands at the same time, and fails if one of them fails.
#
#     scripts/beside.sh FOREGROUND BACKGROUND
#
# The background command gets only the processor time that the other one leaves, so it must not have
# timeouts. Its output is printed at the end.
set -euo pipefail

idle=(chrt --idle 0)
"${idle[@]}" true 2>/dev/null || idle=(nice -n 19)

log=$(mktemp)
# A separate process group, so that all its processes can be stopped.
set -m
"${idle[@]}" bash -c "$2" </dev/null >"$log" 2>&1 &
background=$!
set +m
trap 'kill -- "-$background" 2>/dev/null || true; rm -f "$log"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

bash -c "$1"
status=0
wait "$background" || status=$?
cat "$log"
exit "$status"
