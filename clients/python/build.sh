#!/usr/bin/env bash
# Builds the package, installs it into an empty environment, checks the code, and creates the programs
# for the tests that all clients share. Does nothing if the sources have not changed.
#
#     clients/python/build.sh OUT
#
#     OUT/trilith-VERSION-py3-none-any.whl   the package
#     OUT/driver, OUT/tour, OUT/example      programs that use it
#     OUT/data-modelling, OUT/readme         the examples of the guide to data modelling, and of the README
#     OUT/test                               the tests that only this language needs
set -euo pipefail

mkdir -p "$1"
out=$(cd "$1" && pwd)
cd "$(dirname "${BASH_SOURCE[0]}")"
here=$PWD

if ! python3 -c 'import ensurepip, sys, venv; sys.exit(sys.version_info < (3, 15))' 2>/dev/null; then
    echo "python: skipped, needs Python 3.15 or newer, with venv"
    exit 3
fi
hash=$({
    python3 --version
    # Follows the link to the descriptor set.
    find -L . -type f ! -name '*.pyc' -print0 | LC_ALL=C sort --zero-terminated | xargs --null sha256sum
} | sha256sum)
[ "$(cat "$out/built" 2>/dev/null)" != "$hash" ] || exit 0

rm -rf "$out"
mkdir "$out"
python3 -m venv "$out/environment"
pip() {
    timeout 300 "$out/environment/bin/pip" --quiet --disable-pip-version-check "$@" >&2
}
pip wheel --no-deps --wheel-dir "$out" .
pip install --requirement requirements.txt "$out"/trilith-*.whl
{
    "$out/environment/bin/ruff" format --no-cache --quiet --diff .
    "$out/environment/bin/ruff" check --no-cache --quiet .
    "$out/environment/bin/mypy" --cache-dir "$out/mypy" --no-error-summary src driver.py examples
} >&2

program() {
    printf '#!/bin/sh\nexec "%s" "%s" "$@"\n' "$out/environment/bin/python" "$here/$2" >"$out/$1"
    chmod +x "$out/$1"
}
program driver driver.py
program test test_arguments.py
program tour examples/tour.py
program example examples/rate_limiter.py
program data-modelling examples/data_modelling.py
program readme examples/readme.py
echo "$hash" >"$out/built"
