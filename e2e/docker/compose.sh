#!/usr/bin/env bash
# Uses compose.yaml as a person would: up, up again, put, kill a node, restart the balancer, down, up, get.
#
#     e2e/docker/engine.sh e2e/docker/compose.sh
#
# The programs must have been built (make binaries), and the ports of compose.yaml must be free. An engine
# with a registry compiles the image. The offline engine takes the programs of this machine.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

built=${CARGO_TARGET_DIR:-target}/debug
# The volumes of a cluster that was started by hand belong to another project.
options=(--project-name trilith-test --file compose.yaml --progress plain)
work=$(mktemp --directory)

say() { printf '%4d s  %s\n' "$SECONDS" "$*"; }
fail() {
    echo "FAILED: $*" >&2
    exit 1
}

compose() { docker compose "${options[@]}" "$@"; }
up() { compose up --detach --wait --wait-timeout 300; }
trilith() { "$built/trilith" --endpoint 127.0.0.1:7400 --timeout 60s "$@"; }
http() { curl --silent --show-error --fail --max-time 60 "http://127.0.0.1:7402$1" "${@:2}"; }

# reply PORT REQUEST LINES: prints the last line of the reply.
reply() {
    exec 3<>"/dev/tcp/127.0.0.1/$1"
    printf '%b' "$2" >&3
    timeout 60 head -n "$3" <&3 | tail -n 1 | tr -d '\r'
}

# expect WHAT ACTUAL EXPECTED
expect() { [ "$2" = "$3" ] || fail "$1 is \"$2\", but must be \"$3\""; }

# The timeout only ends hangs.
await() {
    local deadline=$((SECONDS + 300))
    until "$@" >/dev/null 2>"$work/error"; do
        [ "$SECONDS" -lt "$deadline" ] || fail "timeout while waiting for \`$*\`: $(cat "$work/error")"
        sleep 0.2
    done
}

# expect_value KEY VALUE: reads with all protocols. The balancer chooses the nodes in turn.
expect_value() {
    for _ in 1 2 3; do
        expect "$1 by gRPC" "$(trilith get "$1")" "$2"
        expect "$1 by REST" "$(http "/api/v1/kv/$1" --header "Accept: application/octet-stream")" "$2"
        expect "$1 by the text protocol" "$(reply 7403 "GET|$1\n" 1)" "OK|$2"
        expect "$1 by the Redis protocol" "$(reply 6379 "GET $1\r\n" 2)" "$2"
    done
}

is_replicated() { trilith cluster partitions --table default | grep -E ' (node-[123],){2}node-[123] '; }
members() { trilith cluster nodes | grep -oE '[0-9a-f]{8}-[0-9a-f-]{27}' | sort; }

use_prebuilt_programs() {
    # This leaves the image local.test/programs:1.
    scripts/images.sh --binaries "$built" --out "$work" trilith-node >/dev/null
    docker run --rm --network none local.test/trilith-node:dev --version
    echo 'services: {node-1: {build: {args: {PREBUILT: "local.test/programs:1"}}}}' >"$work/prebuilt.yaml"
    options+=(--file "$work/prebuilt.yaml")
}

finish() {
    [ $? -eq 0 ] || compose logs --tail 40 || true
    compose down --volumes --timeout 0 || true
    rm -rf "$work"
}

trap finish EXIT
if [ "${TRILITH_OFFLINE_ENGINE:-}" = yes ]; then
    use_prebuilt_programs
else
    compose down --volumes
    # The engine may have an image of older sources.
    compose build
fi

up 2>&1 | tee "$work/output"
! grep -E 'trilith-node.* Pulling' "$work/output" || fail "Compose looked for the image in a registry"
expect "the number of services that build" "$(compose config | grep -c '^    build:')" 1
trilith put a 1
expect_value a 1
say "the first start serves all protocols"

containers=$(compose ps --all --quiet)
up
expect "the list of containers" "$(compose ps --all --quiet)" "$containers"
await is_replicated
nodes=$(members)
expect "the number of nodes" "$(wc -l <<<"$nodes")" 3
say "a second start changes nothing"

# This node had the only replica at first.
compose kill node-1
compose restart balancer
await http /readyz
trilith put b 2
expect_value a 1
expect_value b 2
say "the balancer starts without node-1, and the other nodes serve"

up
compose stop node-2 node-3
await http /livez
say "the balancer finds node-1 when it returns"

compose down
up
expect_value a 1
expect_value b 2
expect "the list of nodes" "$(members)" "$nodes"
say "the same nodes have the data after down and up"
