#!/usr/bin/env bash
# Downloads Valkey from conda-forge into the user's cache folder, and prints the folder of its programs.
#
# scripts/prebuilt.sh pins the version. Without micromamba, a Valkey on the PATH is used.
set -euo pipefail

if ! server=$("$(dirname "$0")/../scripts/prebuilt.sh" valkey-server || command -v valkey-server); then
  echo "valkey.sh: Valkey could not be downloaded from conda-forge, and is not on the PATH. Install" >&2
  echo "           micromamba (https://mamba.readthedocs.io) or Valkey, and run this again." >&2
  exit 1
fi
dirname "$server"
