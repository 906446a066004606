#!/usr/bin/env bash
# Runs jobs through a framework, 64 at a time, and prints the jobs per second.
#
#     jobs.sh bullmq|celery URL SECONDS
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
prepare() { folder=$("$here/../../e2e/clients/prepare.sh" "$1" | cut -d ' ' -f 2-); }

# The timeout only ends hangs. It starts a process group, so it ends the workers too.
run=(timeout --verbose --kill-after=10 $(($3 + 90)))
case $1 in
  bullmq)
    prepare node
    NODE_PATH=$folder/node_modules exec "${run[@]}" node "$here/bullmq_load.js" "$2" "$3"
    ;;
  celery)
    prepare python-applications
    exec "${run[@]}" "$folder/bin/python" -B "$here/celery_load.py" "$2" "$3"
    ;;
  *) echo "There is no framework $1." >&2 && exit 2 ;;
esac
