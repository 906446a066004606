#!/usr/bin/env bash
# Runs the scenarios on Kubernetes: starts a cluster, loads the images, runs the scenarios, and
# always cleans up.
#
#   scripts/e2e.sh [SCENARIO...]        numbers of scenarios; all by default
#   scripts/e2e.sh torture
#   scripts/e2e.sh placements           E2E_CASES selects cases by words of their names
#   scripts/e2e.sh upgrade [REVISION]   see scripts/previous.sh
#
# The programs must have been built (make binaries). The results are written to target/e2e
# (TRILITH_E2E_LOGS): a table, and for each failed scenario its resources, its Events and the logs
# of all pods.
#
# TRILITH_E2E_PROGRAMS is a folder with other builds of the node, the operator and the command line,
# such as target/optimised.
#
# TRILITH_E2E_KEEP=yes keeps the cluster for the next run, which is useful while working on a
# scenario. TRILITH_E2E_KEEP_NAMESPACES=yes also keeps the resources of the scenarios until then. An
# existing cluster (KUBECONFIG) uses the images of TRILITH_E2E_REGISTRY with the tags dev and next,
# and skips scenarios that stop machines.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

cluster=e2e/cluster/cluster
# A separate folder. The remains of an earlier run are removed without a question, and a cluster
# that was started for another purpose (make kube) has another folder and is not changed.
export TRILITH_CLUSTER_RUN=/tmp/trilith-e2e
cache=${XDG_CACHE_HOME:-$HOME/.cache}/trilith
logs=${TRILITH_E2E_LOGS:-target/e2e}
built=${CARGO_TARGET_DIR:-target}/debug
keep=${TRILITH_E2E_KEEP:-}
playing=

say() { printf 'e2e: %s\n' "$*" >&2; }
fail() {
    say "$*"
    exit 1
}

is_existing() {
    case ${TRILITH_CLUSTER:-} in
        "") [ -n "${KUBECONFIG:-}" ] ;;
        existing) true ;;
        *) false ;;
    esac
}

# Builds all packages together. A selection of packages would enable other features, and their
# dependencies would be built again.
build_scenarios() {
    cargo test --locked --workspace --test kubernetes --no-run --message-format=json-render-diagnostics |
        sed -n 's/.*"kind":\["test"\].*"executable":"\([^"]*\)".*/\1/p' | tail -n 1
}

# Prints a folder with the programs of TRILITH_E2E_PROGRAMS, and those that only tests need.
combine_programs() {
    local folder=$cache/e2e-programs program
    mkdir -p "$folder"
    for program in "$TRILITH_E2E_PROGRAMS"/{trilith-node,trilith-operator,trilith} "$built"/{trilith-shop,e2e-workload-checker}; do
        [ -x "$program" ] || fail "$program is missing"
        ln -sf "$(realpath "$program")" "$folder/${program##*/}"
    done
    echo "$folder"
}

# Builds and loads the images of the earlier revision. They have another digest even with the same programs.
bring_previous_images() {
    local list
    list=$(scripts/images.sh --binaries "$TRILITH_E2E_PREVIOUS/bin" --tag previous \
        --revision "previous-$(cat "$TRILITH_E2E_PREVIOUS/commit")" trilith-node trilith-operator)
    mapfile -t list <<<"$list"
    "$cluster" load "${list[@]}"
}

# Builds and loads the images, unless the cluster already has them.
bring_images() {
    local stamp programs=(trilith-node trilith-operator trilith trilith-shop e2e-workload-checker) list
    stamp=$(cat "${programs[@]/#/$built/}" Dockerfile scripts/images.sh | sha256sum | cut -c1-16)
    stamp+=" $(kubectl get namespace kube-system --output jsonpath='{.metadata.uid}')"
    [ "$(cat "$cache/images/on-cluster" 2>/dev/null || true)" != "$stamp" ] || return 0
    # The tag `next` has the same programs with another revision, which gives the images another
    # digest.
    list=$(
        scripts/images.sh --binaries "$built" trilith-node trilith-operator trilith trilith-shop trilith-workload-checker &&
            scripts/images.sh --binaries "$built" --tag next --revision next trilith-node trilith-operator
    )
    mapfile -t list <<<"$list"
    "$cluster" load "${list[@]}"
    # A running operator may still use an earlier image with the same tag.
    kubectl --namespace trilith-system delete pods --all --wait=false --ignore-not-found >/dev/null
    echo "$stamp" >"$cache/images/on-cluster"
}

# Builds and loads an image that only one scenario needs.
bring_example_image() {
    local archive
    archive=$(scripts/images.sh "$1")
    "$cluster" load "$archive"
}

# Removes the remains of an interrupted run from a cluster that is used again.
clear_up() {
    local machine
    for machine in $("$cluster" machines); do
        # Starting a running machine fails. Reconnecting a connected one has no effect.
        "$cluster" start "$machine" 2>/dev/null || true
        "$cluster" join "$machine"
        kubectl uncordon "$machine" >/dev/null
    done
    kubectl delete namespace --selector trilith-e2e --wait=false >/dev/null
    if helm list --namespace trilith-system --pending --short | grep -q .; then
        helm uninstall trilith --namespace trilith-system --wait >/dev/null
    fi
}

finish() {
    local status=$?
    trap - EXIT
    if [ -n "$playing" ]; then
        kill "$playing" 2>/dev/null || true
        wait "$playing" 2>/dev/null || true
    fi
    if [ "$status" -ne 0 ]; then
        "$cluster" logs "$logs/cluster" 2>/dev/null || true
    fi
    if [ "$keep" = yes ]; then
        say "the cluster is still running. To use it, and to stop it:

    eval \"\$(TRILITH_CLUSTER_RUN=$TRILITH_CLUSTER_RUN $cluster env)\"
    $cluster down
"
    else
        "$cluster" down || status=1
    fi
    exit "$status"
}

# Prints the number of machines for these scenarios. A cluster that is kept must suit all of them.
count_machines() {
    if [ $# -eq 0 ] || [ "$keep" = yes ] || [[ " $* " =~ \ (30|31|36|placements)\  ]]; then
        echo 6
    else
        echo 4
    fi
}

main() {
    local machines scenarios s3_server kstatus started=$SECONDS
    machines=$(count_machines "$@")
    if is_existing; then
        machines=1
        [ -n "${TRILITH_E2E_REGISTRY:-}" ] ||
            fail "images cannot be loaded onto an existing cluster: push them to a registry, and set TRILITH_E2E_REGISTRY"
    fi
    # First build and install everything that is missing, which may take long.
    "$cluster" build
    scenarios=$(build_scenarios)
    [ -x "$scenarios" ] || fail "cargo did not print the path of the scenarios"
    [ -z "${TRILITH_E2E_PROGRAMS:-}" ] || built=$(combine_programs)
    if [ "${1:-}" = upgrade ]; then
        ! is_existing || fail "the images of the earlier revision cannot be loaded onto an existing cluster"
        TRILITH_E2E_PREVIOUS=$(scripts/previous.sh "${2:-}")
        export TRILITH_E2E_PREVIOUS
        set -- upgrade
    fi
    if [[ ${1:-} =~ ^(torture|upgrade)$ ]]; then
        s3_server=$("$cluster" tool versitygw)
        PATH=$PATH:${s3_server%/*}
    fi
    if [[ $# -eq 0 || " $* " = *" 35 "* ]]; then
        "$cluster" tool helm4 >/dev/null
        kstatus=$("$cluster" tool kstatus)
        PATH=$PATH:${kstatus%/*}
    fi
    rm -rf "$logs/cluster"

    trap finish EXIT
    # A shell handles signals only after its foreground command has finished, so long commands run
    # in the background.
    trap 'exit 130' INT
    trap 'exit 143' TERM HUP
    # A running cluster may be the remains of an interrupted run, with stopped machines and old
    # resources.
    [ "$keep" = yes ] || "$cluster" down
    "$cluster" up "$machines"
    eval "$("$cluster" env)"
    if ! is_existing; then
        bring_images
        [[ $# -gt 0 && " $* " != *" 33 "* ]] || bring_example_image trilith-celery
        [[ $# -gt 0 && " $* " != *" 34 "* ]] || bring_example_image trilith-grpc
        [ "${1:-}" != upgrade ] || bring_previous_images
        [ "$keep" != yes ] || clear_up
    fi
    say "the cluster is running with the images after $((SECONDS - started)) s"

    TRILITH_E2E_LOGS=$logs "$scenarios" "$@" &
    playing=$!
    wait "$playing"
    playing=
    # Validates the manifests of other chart values with the API server.
    if ! is_existing; then
        # `helm test` of a scenario leaves its pod, and pods are immutable.
        kubectl --namespace trilith-system delete pod trilith-ping --ignore-not-found >/dev/null
        scripts/chart.sh --server
    fi
    say "total time: $((SECONDS - started)) s"
}

# Concurrent runs would remove each other's cluster. Child processes must not inherit the lock, or a
# cluster that keeps running would hold it.
mkdir -p "$cache"
exec 8>"$cache/e2e.lock"
flock --nonblock 8 || fail "another run is in progress on this machine"
main "$@" 8>&-
