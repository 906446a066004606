#!/usr/bin/env bash
# Tests an application of Redis with its default settings, and fails with a message if a result is wrong.
#
#     application.sh NAME URL URL
#
# The URLs name the same empty database, on different nodes if there are several. Producers use the first
# one. Workers, or a second server of the application, use the second one.
#
# `asynq-kills` and `bullmq-kills` also take a number of jobs: see e2e/harness/tests/processes/redis_jobs.rs.
# The names with `-outages` take one URL and a role: see e2e/harness/tests/processes/redis_outages.rs.
# `bullmq-migration` takes a server, a role and a file: see e2e/harness/tests/processes/redis_migration.rs.
# `centrifuge`, `dramatiq`, `redisson`, `rueidis` and `rueidislock` print `ready for the failover` during their
# load, and continue it until their input ends: see e2e/harness/tests/processes/redis_clients/failover.rs.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
name=$1 urls=("$2" "$3")

# Sets `folder` to the installed packages with this name.
prepare() { folder=$("$here/prepare.sh" "$1" | cut -d ' ' -f 2-); }

# The timeout only ends hangs. It starts a process group, so the workers of a failed program are killed too.
run() {
    timeout --verbose --kill-after=10 200 "$@" "${urls[@]}" <&0 &
    trap 'kill -KILL -- -$! 2>/dev/null || true' EXIT
    wait $!
}

# For a program that runs until its test ends.
run_with_parent() { exec setpriv --pdeathsig KILL "$@"; }

run_python() { prepare "$1" && run "$folder/bin/python" -B "$here/python/$2"; }
run_java() { prepare "$1" && run java -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$folder/*" "$here/$1/$2"; }
run_node() { prepare node && NODE_PATH=$folder/node_modules run node "$here/node/$1"; }

case $name in
    asynq | centrifuge | rueidis | rueidislock) prepare go && run "$folder/$name" ;;
    asynq-kills) prepare go && exec "$folder/asynq-kills" "${@:2}" ;;
    bullmq) run_node bullmq_jobs.js ;;
    bullmq-kills) prepare node && NODE_PATH=$folder/node_modules exec node "$here/node/bullmq_kills.js" "${@:2}" ;;
    bullmq-migration) prepare node && NODE_PATH=$folder/node_modules run_with_parent node "$here/node/bullmq_migration.js" "${@:2}" ;;
    bullmq-outages) prepare node && NODE_PATH=$folder/node_modules run_with_parent node "$here/node/bullmq_outages.js" "${@:2}" ;;
    celery) run_python python-applications celery_jobs.py ;;
    celery-outages) prepare python-outages && run_with_parent "$folder/bin/python" -B "$here/python/celery_outages.py" "${@:2}" ;;
    django-cache) run_python python django_cache.py ;;
    django-channels) run_python python-applications django_channels.py ;;
    dramatiq) run_python python-applications dramatiq_jobs.py ;;
    flask-limiter) run_python python-applications flask_limits.py ;;
    redis-py) run_python python locks_and_pipelines.py ;;
    redisson) run_java redisson Caches.java ;;
    rq) run_python python-applications rq_jobs.py ;;
    sidekiq) run ruby "$here/ruby/sidekiq_jobs.rb" ;;
    sidekiq-outages) run_with_parent ruby "$here/ruby/sidekiq_outages.rb" "${@:2}" ;;
    socket.io) run_node socket_io.js ;;
    spring-session) run_java spring-session Sessions.java ;;
    *) echo "There is no application $name." >&2 && exit 2 ;;
esac
