# Installs the packages, programs and images that the native cluster needs.

prepare() {
    "$scripts/prerequisites.sh" go containerd runc cni iptables conntrack ip openssl buildah socat ethtool
    local name
    for name in kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy kubectl etcd helm coredns provisioner; do
        build_tool "$name"
    done
    mkdir -p "$images"
    build_image pause
    build_image coredns
}

plugins_folder() {
    local folder
    for folder in /usr/lib/cni /opt/cni/bin /usr/libexec/cni; do
        [ -x "$folder/bridge" ] && echo "$folder" && return
    done
    return 1
}

# build_image NAME: builds an archive of local.test/NAME:1. The registry host does not exist, so
# that a kubelet without the image fails immediately.
build_image() {
    local name=$1 archive=$images/$1.tar context source
    source=$([ "$name" = pause ] && echo "$here/native/pause.c" || echo "$bin/$name")
    [ -f "$archive" ] && [ ! "$source" -nt "$archive" ] && return
    context=$(mktemp -d)
    if [ "$name" = pause ]; then
        gcc -static -Os -Wall -Wextra -o "$context/$name" "$source"
    else
        cp "$source" "$context/$name"
    fi
    printf 'FROM scratch\nCOPY %s /%s\nENTRYPOINT ["/%s"]\n' "$name" "$name" "$name" >"$context/Containerfile"
    # vfs and chroot also work in containers with restricted privileges.
    local buildah=(buildah --storage-driver vfs --root "$context/root" --runroot "$context/runroot")
    "${buildah[@]}" bud -q --isolation chroot -f "$context/Containerfile" -t "local.test/$name:1" "$context" >/dev/null
    rm -f "$archive.new"
    "${buildah[@]}" push -q "local.test/$name:1" "oci-archive:$archive.new:local.test/$name:1"
    mv "$archive.new" "$archive"
    rm -rf "$context"
}
