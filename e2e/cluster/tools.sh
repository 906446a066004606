# Installs programs in the cache: prebuilt ones if scripts/prebuilt.sh has them, otherwise from Go modules.
# Each module pins all its dependencies.

readonly scripts=$here/../../scripts
# For programs that have little work in tests. They build much faster.
readonly unoptimised="all=-N -l -dwarf=false"

# build_tool NAME: builds a program unless the cache has it for the current state of its module.
build_tool() {
    local name=$1 module=$here/modules/$1 package version flags="-s -w" compiler_flags='' stamp prebuilt
    mkdir -p "$bin"
    if prebuilt=$("$scripts/prebuilt.sh" "$name"); then
        rm -f "$bin/.$name".*
        [ "$bin/$name" -ef "$prebuilt" ] || ln -sf "$prebuilt" "$bin/$name"
        return
    fi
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
            compiler_flags=$unoptimised
            ;;
        actionlint)
            "$scripts/prerequisites.sh" go
            [ -x "$bin/actionlint" ] || GOBIN=$bin go install github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
            return
            ;;
        buf)
            "$scripts/prerequisites.sh" go
            [ -x "$bin/buf" ] || GOBIN=$bin go install github.com/bufbuild/buf/cmd/buf@v1.66.0
            return
            ;;
        grpcurl)
            [ -x "$bin/grpcurl" ] || GOBIN=$bin go install github.com/fullstorydev/grpcurl/cmd/grpcurl@v1.9.3
            return
            ;;
        helm4)
            "$scripts/prerequisites.sh" go
            [ -x "$bin/v4/helm" ] || GOBIN=$bin/v4 go install helm.sh/helm/v4/cmd/helm@v4.2.0
            ln -sf v4/helm "$bin/helm4"
            return
            ;;
        provisioner | kstatus)
            module=$here/$name
            package=.
            compiler_flags=$unoptimised
            ;;
        *) fail "unknown tool: $name" ;;
    esac
    local sources=("$module/go.mod" "$module/go.sum")
    [ "$package" != . ] || sources+=("$module"/*.go)
    stamp=$bin/.$name.$(cat "${sources[@]}" | sha256sum | cut -c1-16)
    [ -f "$stamp" ] && [ -x "$bin/$name" ] && return
    "$scripts/prerequisites.sh" go
    say "building $name, once for this machine"
    # Build to a temporary name, so that an interrupted build leaves no incomplete program.
    (cd "$module" && CGO_ENABLED=0 go build -trimpath -gcflags "$compiler_flags" -ldflags "$flags" \
        -o "$bin/$name.new" "$package")
    mv "$bin/$name.new" "$bin/$name"
    rm -f "$bin/.$name".*
    touch "$stamp"
}

# where_is NAME: prints the path of a tool. Other major versions of Helm render charts differently.
where_is() {
    case $1 in
        kubectl | actionlint | buf | grpcurl | versitygw | helm4 | kstatus) ;;
        helm)
            if ! [[ $(helm version --short 2>/dev/null) = v3.* ]]; then
                one_at_a_time build_tool helm >&2
                echo "$bin/helm"
                return
            fi
            ;;
        *) fail "$1 is not a known tool; choose kubectl, helm, helm4, kstatus, actionlint, buf, grpcurl or versitygw" ;;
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
