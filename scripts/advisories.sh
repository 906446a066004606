#!/usr/bin/env bash
# Checks the dependencies of the programs, the console and clients for known vulnerabilities.
#
#     scripts/advisories.sh [cargo|npm|go]...     all three by default
#
# This is not a part of `make verify`: it needs the network, and a new advisory is not the fault of a change.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
[ $# -gt 0 ] || set -- cargo npm go

status=0
for ecosystem in "$@"; do
    echo "==== $ecosystem"
    case $ecosystem in
        cargo) scripts/deny.sh advisories || status=1 ;;
        npm)
            for folder in clients/typescript storage-node/console; do
                npm --prefix "$folder" audit --package-lock-only --omit dev || status=1
            done
            ;;
        go) go -C clients/go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 . || status=1 ;;
        *)
            echo "$ecosystem is not known; choose cargo, npm or go." >&2
            exit 2
            ;;
    esac
done
exit "$status"
