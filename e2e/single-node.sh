# shellcheck shell=bash
# Functions for scripts that run one node in the background. `node` is its process id.

node=

# await_node DATA_FOLDER TIMEOUT_SECONDS: waits until the node has the table `default`. Fails if it exits.
await_node() {
    local deadline=$((SECONDS + $2))
    until trilith --endpoint "unix:$1/admin.sock" table describe default &>/dev/null; do
        kill -0 "$node" 2>/dev/null && [ "$SECONDS" -lt "$deadline" ] || return 1
        sleep 0.2
    done
}

# The latest writes are then only in the Raft log.
kill_node() {
    [ -n "$node" ] || return 0
    kill -KILL "$node" 2>/dev/null || true
    wait "$node" 2>/dev/null || true
    node=
}
