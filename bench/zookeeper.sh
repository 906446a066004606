#!/usr/bin/env bash
# Downloads ZooKeeper for the benchmarks, and prints the folder of its jars.
#
# It is downloaded from the Maven repository into the user's cache folder. bench/zookeeper/pom.xml
# pins the versions. If they have not changed since the last run, nothing is downloaded.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
out=${TRILITH_TOOLS:-${XDG_CACHE_HOME:-$HOME/.cache}/trilith/tools}/zookeeper
pins=$(sha256sum <"$here/zookeeper/pom.xml" | cut -c1-16)
if [ ! -e "$out/.$pins" ]; then
  if ! command -v mvn >/dev/null; then
    echo "zookeeper.sh: Maven is missing, and is needed to download ZooKeeper. \`make compare\` installs it." >&2
    exit 1
  fi
  rm -rf "$out" "$out.new"
  # Print only Maven's errors.
  mvn --quiet --batch-mode --file "$here/zookeeper/pom.xml" dependency:copy-dependencies \
    -DincludeScope=runtime -DoutputDirectory="$out.new" >&2
  touch "$out.new/.$pins"
  mv "$out.new" "$out"
fi
echo "$out"
