# A cluster of containers, created by kind. A machine is one of its worker nodes.

# The name depends on the folder, so that several clusters can run.
kind_name=$(basename "$run")
readonly kind_name kubeconfig=$run/kind.kubeconfig
# All machines mount the same folder of the host here.
readonly network_volumes=/mnt/volumes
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
    mkdir -p "$run/volumes"
    {
        cat "$here/kind.yaml"
        for i in $(seq "$machines"); do
            printf -- '- role: worker\n  labels:\n    topology.kubernetes.io/zone: zone-%d\n' $(((i - 1) % 3 + 1))
            printf '  extraMounts: [{hostPath: "%s", containerPath: %s}]\n' "$run/volumes" "$network_volumes"
        done
        echo "networking: {ipFamily: ${TRILITH_CLUSTER_IP_FAMILY:-ipv4}}"
    } >"$run/kind.yaml"
    kind create cluster --name "$kind_name" --config "$run/kind.yaml" --kubeconfig "$kubeconfig" --wait 120s
    # kind waits only for the control plane.
    kind_kubectl wait --for=condition=Ready nodes --all --timeout=240s >/dev/null
    add_network_class
    keep_on_control_plane kube-system coredns
    keep_on_control_plane local-path-storage local-path-provisioner
    say "kind is running with $machines machines: eval \"\$($0 env)\""
}

kind_kubectl() { kubectl --kubeconfig "$kubeconfig" "$@"; }

# The volumes of this storage class can be used on every machine, like network disks.
add_network_class() {
    local on_machine='{"nodePathMap": [{"node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": ["/var/local-path-provisioner"]}]}'
    # The provisioner then serves only the listed classes. Scenario 36 creates the class `migration`.
    kind_kubectl --namespace local-path-storage patch configmap local-path-config --patch-file /dev/stdin >/dev/null <<YAML
data:
  config.json: |
    {"storageClassConfigs": {
      "standard": $on_machine,
      "migration": $on_machine,
      "network": {"sharedFileSystemPath": "$network_volumes"}}}
YAML
    kind_kubectl create --filename - >/dev/null <<YAML
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: network}
provisioner: rancher.io/local-path
volumeBindingMode: Immediate
YAML
}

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
        kind load image-archive "$archive" --name "$kind_name" --nodes "$(cluster_machines | paste -sd ,)"
    done
}

require_machine() { cluster_machines | grep -qx -- "$1" || fail "$1 is not a machine of this cluster; the machines are: $(cluster_machines | paste -sd ' ')"; }

node_image() { docker inspect --format '{{.Image}}' "$kind_name-control-plane"; }

# The machine is disconnected first. Otherwise the kernel would close its connections, which does not
# happen when a machine loses power.
#
# Docker gives a starting container the lowest free address, so two killed machines could swap theirs. A
# placeholder takes the address until the machine starts.
cluster_kill() {
    require_machine "$1"
    docker exec "$1" ip link set eth0 down
    docker kill "$1" >/dev/null
    docker run --detach --name "$1-placeholder" --network kind --cap-add NET_ADMIN --entrypoint sh "$(node_image)" \
        -c 'ip link set eth0 down && exec sleep infinity' >/dev/null
}

remove_placeholder() { docker rm --force "$1-placeholder" >/dev/null 2>&1 || true; }

cluster_start() {
    require_machine "$1"
    remove_placeholder "$1"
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

cluster_hang() {
    require_machine "$1"
    docker exec "$1" systemctl kill --signal STOP kubelet
}

# A machine that has just started has no kubelet yet.
cluster_resume() {
    require_machine "$1"
    docker exec "$1" sh -c '! systemctl is-active --quiet kubelet 2>/dev/null || systemctl kill --signal CONT kubelet'
}

cluster_logs() { kind export logs "$1" --name "$kind_name" >/dev/null; }

cluster_down() {
    local machine image
    kind get clusters 2>/dev/null | grep -qx "$kind_name" || return 0
    image=$(node_image)
    for machine in $(cluster_machines); do
        remove_placeholder "$machine"
    done
    kind delete cluster --name "$kind_name" --kubeconfig "$kubeconfig"
    # The files belong to the users of the pods, and this program need not run as root.
    docker run --rm --network none --volume "$run/volumes:/volumes" --entrypoint find "$image" /volumes -mindepth 1 -delete
    rm -rf "$run"
}
