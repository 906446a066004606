# All processes of the cluster, including those in pods, are in one cgroup tree with a branch per
# machine. To power off a machine, all processes in its branch are killed. No process can be missed.

readonly group_root=trilith-cluster

# The cgroup hierarchies to prepare: a single one for v2, one per controller for v1.
hierarchies() {
    if [ -f /sys/fs/cgroup/cgroup.controllers ]; then
        echo /sys/fs/cgroup
    else
        find /sys/fs/cgroup -mindepth 1 -maxdepth 1 -type d -exec test -f '{}/cgroup.procs' \; -print
    fi
}

# The hierarchy that is used to find the processes of a branch.
tracking() { [ -f /sys/fs/cgroup/cgroup.controllers ] && echo /sys/fs/cgroup || echo /sys/fs/cgroup/pids; }

# make_group BRANCH
make_group() {
    local hierarchy folder level file
    hierarchies | while read -r hierarchy; do
        folder=$hierarchy
        for level in "$group_root" "$1"; do
            # Controllers must be enabled for child groups before these can be limited.
            [ -f "$folder/cgroup.subtree_control" ] && echo "+cpu +memory +pids +cpuset +io" >"$folder/cgroup.subtree_control" 2>/dev/null || true
            folder+=/$level
            mkdir -p "$folder"
            # In cgroup v1 a new cpuset is empty, and its processes could not use a processor.
            if [ -f "$folder/cpuset.cpus" ] && [ ! -f /sys/fs/cgroup/cgroup.controllers ]; then
                for file in cpuset.cpus cpuset.mems; do
                    cat "$folder/../$file" >"$folder/$file"
                done
            fi
        done
        if [ -f "$folder/cgroup.subtree_control" ]; then
            echo "+cpu +memory +pids +cpuset +io" >"$folder/cgroup.subtree_control" 2>/dev/null || true
        fi
    done
    mkdir -p "$(tracking)/$group_root/$1/daemons"
}

# spawn BRANCH NAME COMMAND...: starts a command, and writes its output to logs/NAME.log.
spawn() {
    local branch=$1 name=$2
    shift 2
    setsid bash -c 'echo $$ >"$1"; shift; exec "$@"' spawn "$(tracking)/$group_root/$branch/daemons/cgroup.procs" "$@" \
        >>"$run/logs/$name.log" 2>&1 </dev/null &
}

has_groups() { [ -d "$(tracking)/$group_root" ]; }
members() { [ -d "$1" ] && find "$1" -name cgroup.procs -exec cat {} + 2>/dev/null || true; }
is_running() { [ -n "$(members "$(tracking)/$group_root/$1/daemons")" ]; }

# stop_processes BRANCH: kills all processes of a branch; without a branch, of the whole tree. This
# is repeated, because a process may start another one before it is killed.
stop_processes() {
    local group pids attempt
    group=$(tracking)/$group_root${1:+/$1}
    for attempt in {1..100}; do
        mapfile -t pids < <(members "$group")
        [ ${#pids[@]} -eq 0 ] && return
        kill -KILL "${pids[@]}" 2>/dev/null || true
        [ "$attempt" -lt 10 ] || sleep 0.1
    done
    fail "these processes could not be killed: ${pids[*]}"
}

remove_groups() {
    hierarchies | while read -r hierarchy; do
        if [ -d "$hierarchy/$group_root" ]; then
            find "$hierarchy/$group_root" -depth -type d -exec rmdir {} + 2>/dev/null || true
        fi
    done
}
