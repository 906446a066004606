# A cluster of containers, created by kind. A machine is one of its worker nodes.

# The name depends on the folder, so that several clusters can run.
kind_name=$(basename "$run")
readonly kind_name kubeconfig=$run/kind.kubeconfig
PATH=$bin:$PATH

cluster_build() {
    where_is kubectl >/dev/null
    where_is helm >/dev/null
}

cluster_up() {
    local machines=${1:-3} i
    cluster_build
    if kind get clusters 2>/dev/null | grep -qx "$kind_name"; then
        [ "$(cluster_machines | wc -l)" -eq "$machines" ] || fail "a cluster of another size is running: \`cluster down\` stops it"
        say "the cluster is already running"
        return
    fi
    mkdir -p "$run"
    {
        cat "$here/kind.yaml"
        for i in $(seq "$machines"); do
            printf -- '- role: worker\n  labels:\n    topology.kubernetes.io/zone: zone-%d\n' $(((i - 1) % 3 + 1))
        done
    } >"$run/kind.yaml"
    kind create cluster --name "$kind_name" --config "$run/kind.yaml" --kubeconfig "$kubeconfig" --wait 120s
    # kind waits only for the control plane.
    kind_kubectl wait --for=condition=Ready nodes --all --timeout=240s >/dev/null
    keep_on_control_plane kube-system coredns
    keep_on_control_plane local-path-storage local-path-provisioner
    say "kind is running with $machines machines: eval \"\$($0 env)\""
}

kind_kubectl() { kubectl --kubeconfig "$kubeconfig" "$@"; }

# keep_on_control_plane NAMESPACE DEPLOYMENT: a killed machine must not take DNS or the provisioner with it.
keep_on_control_plane() {
    kind_kubectl --namespace "$1" patch deployment "$2" \
        --patch '{"spec": {"template": {"spec": {"nodeSelector": {"node-role.kubernetes.io/control-plane": ""}}}}}' >/dev/null
    kind_kubectl --namespace "$1" rollout status "deployment/$2" --timeout=240s >/dev/null
}

cluster_env() { printf 'export TRILITH_CLUSTER=kind TRILITH_CLUSTER_RUN=%q KUBECONFIG=%q PATH=%q:"$PATH"\n' "$run" "$kubeconfig" "$bin"; }

cluster_machines() { kind get nodes --name "$kind_name" | grep -- '-worker' | sort -V; }

cluster_load() {
    local archive
    for archive in "$@"; do
        kind load image-archive "$archive" --name "$kind_name"
    done
}

require_machine() { cluster_machines | grep -qx -- "$1" || fail "$1 is not a machine of this cluster; the machines are: $(cluster_machines | paste -sd ' ')"; }

cluster_kill() {
    require_machine "$1"
    docker kill "$1" >/dev/null
}

cluster_start() {
    require_machine "$1"
    docker start "$1" >/dev/null
}

# Drops all packets in both directions, for pods as well as for the node. Disconnecting the
# container from Docker's network would give it another address later.
cluster_cut() {
    require_machine "$1"
    docker exec "$1" iptables -t raw -I PREROUTING -i eth0 -j DROP
    docker exec "$1" iptables -t mangle -I POSTROUTING -o eth0 -j DROP
}

# Removes the rules, however many there are.
cluster_join() {
    require_machine "$1"
    docker exec "$1" sh -c 'while iptables -t raw -D PREROUTING -i eth0 -j DROP; do :; done' 2>/dev/null
    docker exec "$1" sh -c 'while iptables -t mangle -D POSTROUTING -o eth0 -j DROP; do :; done' 2>/dev/null
}

cluster_logs() { kind export logs "$1" --name "$kind_name" >/dev/null; }

cluster_down() {
    kind get clusters 2>/dev/null | grep -qx "$kind_name" || return 0
    kind delete cluster --name "$kind_name" --kubeconfig "$kubeconfig"
    rm -rf "$run"
}
