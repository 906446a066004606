# An existing cluster, given by KUBECONFIG. It is never changed.

PATH=$PATH:$bin

cluster_build() { build_missing kubectl helm; }

cluster_up() {
    local wanted=${1:-3} found
    [ -n "${KUBECONFIG:-}" ] || fail "TRILITH_CLUSTER is existing, but KUBECONFIG is not set"
    cluster_build
    found=$(cluster_machines | wc -l) || fail "the cluster of KUBECONFIG does not respond"
    [ "$found" -ge "$wanted" ] || fail "the cluster of KUBECONFIG has $found machines that can run pods, but $wanted are needed"
    say "using the cluster of KUBECONFIG with $found machines"
}

cluster_env() { printf 'export TRILITH_CLUSTER=existing KUBECONFIG=%q PATH="$PATH":%q\n' "$KUBECONFIG" "$bin"; }

cluster_machines() {
    kubectl --request-timeout=10s get nodes -o go-template='{{range .items}}{{if not .spec.unschedulable}}{{.metadata.name}}{{"\n"}}{{end}}{{end}}'
}

cluster_down() { say "the cluster of KUBECONFIG was not started here, so it keeps running"; }

cluster_load() { refuse "load is not possible on an existing cluster: push the images to a registry, and set the chart value image.registry"; }
cluster_logs() { refuse "logs is not possible on an existing cluster"; }
cluster_kill() { refuse "kill is not allowed on an existing cluster: $1 is not changed"; }
cluster_start() { refuse "start is not allowed on an existing cluster: $1 is not changed"; }
cluster_cut() { refuse "cut is not allowed on an existing cluster: $1 is not changed"; }
cluster_join() { refuse "join is not allowed on an existing cluster: $1 is not changed"; }
cluster_hang() { refuse "hang is not allowed on an existing cluster: $1 is not changed"; }
cluster_resume() { refuse "resume is not allowed on an existing cluster: $1 is not changed"; }
