#!/usr/bin/env bash
# Builds the Java client into a folder, with the driver, the tour and the example for the tests.
#
#     clients/java/build.sh OUT
#
# A second run with the same sources does nothing.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
if ! command -v mvn >/dev/null || ! javac --release 25 --version >/dev/null 2>&1; then
    echo "java: skipped, needs a JDK (25 or newer) and Maven"
    exit 3
fi

mkdir -p "$1"
out=$(cd "$1" && pwd)
sources=$(cd "$here" && find . ../../proto/trilith/v1 -type f -not -path './target/*' -print0 |
    LC_ALL=C sort -z | xargs -0 sha256sum | sha256sum)
if [ "$(cat "$out/built" 2>/dev/null)" = "$sources" ]; then
    exit 0
fi
rm -rf "${out:?}"/{built,maven,lib,classes,driver,test,tour,example}

if ! timeout 900 mvn --quiet --batch-mode --file "$here/pom.xml" -Doutput="$out/maven" package \
    org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies \
    -DincludeScope=runtime -DoutputDirectory="$out/lib" >"$out/maven.log" 2>&1; then
    cat "$out/maven.log" >&2
    exit 1
fi
cp "$out"/maven/trilith-client-*[0-9].jar "$out/lib"

# Programs use the package as an application does. The driver also needs a JSON library, which is a
# dependency of gRPC.
javac -d "$out/classes" -cp "$out/lib/*" "$here"/driver/*.java "$here"/examples/*.java

# Writes a script that starts a class. A short time to start matters more than the speed of long runs.
program() {
    printf '#!/bin/sh\nexec java -ea %s -cp "%s" %s "$@"\n' \
        "--enable-native-access=ALL-UNNAMED -XX:+UseSerialGC -XX:TieredStopAtLevel=1" \
        "$out/classes:$out/lib/*" "$2" >"$out/$1"
    chmod +x "$out/$1"
}
program driver dev.trilith.Driver
program test dev.trilith.ArgumentsTest
program tour Tour
program example SessionStore
printf '%s' "$sources" >"$out/built"
