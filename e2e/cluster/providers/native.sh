# A cluster of Kubernetes nodes on this Linux machine, without Docker. Upstream Kubernetes comes
# from tools.sh; containerd and runc are packages of the system. A machine of the cluster is a
# network namespace with its own kubelet, containerd and kube-proxy:
#
#   control plane (etcd, API server, controller manager, scheduler, provisioner)
#        │ 172.30.0.1
#   ═════╪═══════════ bridge trilith0 ═════════════════
#        │ 172.30.0.11        │ 172.30.0.12
#      node1 10.244.1.0/24  node2 10.244.2.0/24  …     pods; services are 10.96.0.0/16

readonly images=$cache/images
readonly bridge=trilith0 host=172.30.0.1 services=10.96.0.0/16 pods=10.244
PATH=$bin:$PATH

# shellcheck source=/dev/null
. "$here/native/prepare.sh"
# shellcheck source=/dev/null
. "$here/native/processes.sh"
# shellcheck source=/dev/null
. "$here/native/control-plane.sh"
# shellcheck source=/dev/null
. "$here/native/machine.sh"

cluster_build() {
    as_root
    one_at_a_time prepare
}

cluster_up() {
    local machines=${1:-3} machine
    as_root
    ! is_of_other_folder || fail "a cluster is running in $(owner), and only one can run on a host: TRILITH_CLUSTER_RUN=$(owner) $0 down stops it"
    # A cluster whose start was interrupted is created again.
    if api_responds && [ -e "$run/whole" ]; then
        [ "$(cat "$run/machines")" -eq "$machines" ] || fail "a cluster of another size is running: \`cluster down\` stops it"
        say "the cluster is already running"
        return
    fi
    cluster_down
    cluster_build
    mkdir -p "$run"/{pki,logs}
    echo "$machines" >"$run/machines"
    : >"$run/resolv.conf"
    make_network
    start_control_plane
    for machine in $(cluster_machines); do
        make_machine "$machine"
        start_machine "$machine"
    done
    await 240 ready "$machines"
    cluster_load "$images"/{pause,coredns}.tar
    native_kubectl apply -f "$here/native/addons.yaml" >/dev/null
    native_kubectl -n kube-system rollout status daemonset/coredns --timeout=240s >/dev/null
    touch "$run/whole"
    say "Kubernetes is running with $machines machines: eval \"\$($0 env)\""
}

cluster_env() { printf 'export TRILITH_CLUSTER=native TRILITH_CLUSTER_RUN=%q KUBECONFIG=%q PATH=%q:"$PATH"\n' "$run" "$run/admin.kubeconfig" "$bin"; }

cluster_machines() {
    [ -f "$run/machines" ] || fail "no cluster is running"
    seq -f 'node%g' "$(cat "$run/machines")"
}

cluster_load() {
    local machine archive loading=()
    for machine in $(cluster_machines); do
        for archive in "$@"; do
            ctr -a "$run/$machine/containerd.sock" -n k8s.io images import "$archive" >/dev/null || exit
        done &
        loading+=($!)
    done
    for machine in "${loading[@]}"; do
        wait "$machine" || fail "an image could not be loaded"
    done
}

# Disconnects the machine first. Otherwise the kernel would close the connections of the killed
# processes, which does not happen when a machine loses power.
cluster_kill() {
    require_machine "$1"
    cluster_cut "$1"
    stop_processes "$1"
}

cluster_start() {
    require_machine "$1"
    is_running "$1" && fail "$1 is running: kill it first"
    cluster_join "$1"
    start_machine "$1"
}

# Disconnects the machine at the bridge. Its processes keep running, and reach only each other.
cluster_cut() {
    require_machine "$1"
    ip link set "$(cable "$1")" down
}

cluster_join() {
    require_machine "$1"
    ip link set "$(cable "$1")" up
}

cluster_hang() { signal_kubelet "$1" STOP; }
cluster_resume() { signal_kubelet "$1" CONT; }

signal_kubelet() {
    local pid
    require_machine "$1"
    for pid in $(members "$(tracking)/$group_root/$1/daemons"); do
        [ "$(cat "/proc/$pid/comm" 2>/dev/null)" != kubelet ] || kill "-$2" "$pid"
    done
}

cluster_logs() {
    [ -d "$run/logs" ] || fail "no cluster is running"
    mkdir -p "$1"
    cp "$run"/logs/*.log "$1"
}

# Looks for existing parts instead of relying on a record, because an interrupted run or a reboot
# may have left any of them.
cluster_down() {
    as_root
    ! is_of_other_folder || return 0
    [ -d "$run" ] || [ -d "/sys/class/net/$bridge" ] || [ -n "$(namespaces)" ] || has_groups || return 0
    stop_processes ""
    remove_machines
    remove_network
    # Deepest mounts first. A busy mount is removed when it is no longer used.
    awk -v run="$run/" 'index($2, run) == 1 { print $2 }' /proc/mounts | sort -r | xargs -r umount -l
    rm -rf "$run"
}

native_kubectl() { "$bin/kubectl" --kubeconfig "$run/admin.kubeconfig" "$@"; }
api_responds() { [ -f "$run/admin.kubeconfig" ] && native_kubectl --request-timeout=2s get --raw /livez >/dev/null 2>&1; }
ready() { [ "$(native_kubectl get nodes --no-headers | grep -cw Ready)" -eq "$1" ]; }
# The network is marked with the folder of its cluster.
owner() { cat "/sys/class/net/$bridge/ifalias" 2>/dev/null || true; }
is_of_other_folder() { [ -n "$(owner)" ] && [ "$(owner)" != "$run" ] && [ -d "$(owner)" ]; }
require_machine() { cluster_machines | grep -qx -- "$1" || fail "$1 is not a machine of this cluster; the machines are: $(cluster_machines | paste -sd ' ')"; }
as_root() {
    [ "$(id -u)" -eq 0 ] || fail "the native cluster needs root for namespaces and mounts: run this as root (sudo -i), install Docker and kind, or set KUBECONFIG"
}
