#!/usr/bin/env bash
# Creates a Python environment with pinned packages in the user's cache folder, and prints its path.
#
#     scripts/python.sh NAME REQUIREMENTS
#
# A second run with the same requirements and the same Python does nothing. An interrupted installation
# is repeated.
set -euo pipefail

name=$1
requirements=$2
python=${XDG_CACHE_HOME:-$HOME/.cache}/trilith/$name-$(python3 --version | cat - "$requirements" | sha256sum | cut -c 1-16)
if [ ! -e "$python/whole" ]; then
    echo "Installing ${name##*/}, once for this machine." >&2
    rm -rf "$python"
    python3 -m venv "$python" >&2
    "$python/bin/pip" install --quiet --disable-pip-version-check --requirement "$requirements" >&2
    touch "$python/whole"
fi
printf '%s\n' "$python"
