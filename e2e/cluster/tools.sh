# Builds programs from Go modules and keeps them in the cache. No package archive or release page is
# needed. Each module pins all its dependencies.

# build_tool NAME: builds a program unless the cache has it for the current state of its module.
build_tool() {
    local name=$1 module=$here/modules/$1 package version flags="-s -w" compiler_flags= stamp
    case $name in
        kube-apiserver | kube-controller-manager | kube-scheduler | kubelet | kube-proxy | kubectl)
            module=$here/modules/kubernetes
            package=k8s.io/kubernetes/cmd/$name
            # Sets the version as a release build does. Otherwise the kubelet would report v0.0.0.
            version=$(awk '$1 == "k8s.io/kubernetes" && $2 ~ /^v/ { print $2 }' "$module/go.mod")
            flags+=" -X k8s.io/component-base/version.gitVersion=$version"
            flags+=" -X k8s.io/component-base/version.gitMajor=1"
            flags+=" -X k8s.io/component-base/version.gitMinor=$(cut -d. -f2 <<<"$version")"
            flags+=" -X k8s.io/client-go/pkg/version.gitVersion=$version"
            ;;
        etcd) package=go.etcd.io/etcd/server/v3 ;;
        helm) package=helm.sh/helm/v3/cmd/helm ;;
        coredns) package=github.com/coredns/coredns ;;
        versitygw)
            package=github.com/versity/versitygw/cmd/versitygw
            # Tests store little, and every first `make test` waits for this build.
            compiler_flags="all=-N -l -dwarf=false"
            ;;
        provisioner)
            module=$here/provisioner
            package=.
            ;;
        *) fail "unknown tool: $name" ;;
    esac
    local sources=("$module/go.mod" "$module/go.sum")
    [ "$package" != . ] || sources+=("$module"/*.go)
    stamp=$bin/.$name.$(cat "${sources[@]}" | sha256sum | cut -c1-16)
    [ -f "$stamp" ] && [ -x "$bin/$name" ] && return
    need_go "$module"
    say "building $name, once for this machine"
    mkdir -p "$bin"
    # Build to a temporary name, so that an interrupted build leaves no incomplete program.
    (cd "$module" && CGO_ENABLED=0 go build -trimpath -gcflags "$compiler_flags" -ldflags "$flags" \
        -o "$bin/$name.new" "$package")
    mv "$bin/$name.new" "$bin/$name"
    rm -f "$bin/.$name".*
    touch "$stamp"
}

# need_go MODULE: installs Go if it is missing and apt has a suitable version. Since 1.21, Go
# downloads the release that a module needs itself.
need_go() {
    local root=(sudo -n) offered wanted
    # The path that go.dev recommends. It may not be in PATH if the shell did not read the profile.
    PATH=$PATH:/usr/local/go/bin
    command -v go >/dev/null && return
    [ "$(id -u)" -ne 0 ] || root=(env)
    if command -v apt-get >/dev/null && "${root[@]}" true 2>/dev/null; then
        "${root[@]}" apt-get update -qq
        offered=$(LC_ALL=C apt-cache policy golang-go | sed -n 's/^ *Candidate: \([0-9]*:\)\{0,1\}\([0-9]*\.[0-9]*\).*/\2/p')
        if [ -n "$offered" ] && printf '1.21\n%s\n' "$offered" | sort --version-sort --check=silent; then
            say "installing Go $offered, to build programs for tests"
            "${root[@]}" env DEBIAN_FRONTEND=noninteractive \
                apt-get install -y -qq --no-install-recommends golang-go ca-certificates </dev/null >/dev/null
            return
        fi
    fi
    wanted=$(sed -n 's/^go //p' "$1/go.mod")
    [[ $wanted = *.*.* ]] || wanted+=.0
    fail "Go is missing, and apt has no version that is new enough. Install it with this command, and run this again:

    curl -fsSL https://go.dev/dl/go$wanted.linux-$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/').tar.gz | sudo tar -C /usr/local -xz
"
}

# where_is NAME: prints the path of a tool. Other major versions of Helm render charts differently.
where_is() {
    case $1 in
        kubectl) ;;
        helm)
            if ! [[ $(helm version --short 2>/dev/null) = v3.* ]]; then
                one_at_a_time build_tool helm >&2
                echo "$bin/helm"
                return
            fi
            ;;
        # Tests look for it in the cache only.
        versitygw)
            one_at_a_time build_tool versitygw >&2
            echo "$bin/versitygw"
            return
            ;;
        *) fail "$1 is not a known tool; choose kubectl, helm or versitygw" ;;
    esac
    build_missing "$1" >&2
    PATH=$PATH:$bin command -v "$1"
}

# build_missing NAME...: builds the tools that are not in PATH.
build_missing() {
    local name
    for name in "$@"; do
        command -v "$name" >/dev/null || one_at_a_time build_tool "$name"
    done
}

# Concurrent builds would write the same files.
one_at_a_time() {
    mkdir -p "$cache"
    (
        flock 9
        "$@" 9>&-
    ) 9>"$cache/.lock"
}
