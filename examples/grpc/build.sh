#!/usr/bin/env bash
# Builds the examples in a folder, with the commands of docs/developing/grpc.md. Does nothing if the sources have not
# changed.
#
#     examples/grpc/build.sh OUT [LANGUAGE...]
#
# OUT/LANGUAGE/app runs the example that its argument names: `tour`, or in Go and Python also `counter`.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
PROTO=$(cd "$here/../../proto" && pwd)
mkdir -p "$1"
out=$(cd "$1" && pwd)
shift
[ $# -gt 0 ] || set -- python go java
environment=$("$here/../../scripts/python.sh" grpc-examples "$here/python/requirements.txt")
PATH=$environment/bin:$PATH

build_python() {
    # [python]
    python -m grpc_tools.protoc -I "$PROTO" --python_out=. --pyi_out=. --grpc_python_out=. "$PROTO"/trilith/v1/*.proto
    cp "$PROTO/service-config/retry-all.json" .
    # [end]
    echo "#!/bin/sh
exec '$environment/bin/python' \"\${0%/*}/\$1.py\"" >app
    chmod +x app
}

build_go() {
    # grpcio-tools contains protoc.
    protoc() { python -m grpc_tools.protoc "$@"; }
    export GOTOOLCHAIN=local GOWORK=off GOBIN=$PWD/bin CGO_ENABLED=0 PATH=$PWD/bin:$PATH
    # [go]
    go install google.golang.org/protobuf/cmd/protoc-gen-go google.golang.org/grpc/cmd/protoc-gen-go-grpc
    protoc -I "$PROTO" --go_out=module=trilith.dev:. --go-grpc_out=module=trilith.dev:. "$PROTO"/trilith/v1/*.proto
    cp "$PROTO/service-config/retry-all.json" .
    # [end]
    go build -o app .
}

build_java() {
    # [java]
    mkdir -p src/main/proto/trilith src/main/resources
    cp -r "$PROTO/trilith/v1" src/main/proto/trilith
    cp "$PROTO/service-config/retry-all.json" src/main/resources
    # [end]
    mvn --quiet --batch-mode compile org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies
    printf '#!/bin/sh\nexec java -ea --enable-native-access=ALL-UNNAMED -XX:TieredStopAtLevel=1 -cp "%s" Tour\n' \
        "$PWD/target/classes:$PWD/target/dependency/*" >app
    chmod +x app
}

for language in "$@"; do
    hash=$({
        echo "$environment"
        find "$here"/{build.sh,"$language"} "$PROTO"/{trilith/v1,service-config} -type f | LC_ALL=C sort | xargs cat
    } | sha256sum)
    [ "$(cat "$out/$language/built" 2>/dev/null)" != "$hash" ] || continue
    rm -rf "${out:?}/$language"
    cp -r "$here/$language" "$out"
    (cd "$out/$language" && "build_$language" >&2)
    echo "$hash" >"$out/$language/built"
done
