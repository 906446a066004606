#!/usr/bin/env bash
# Runs parts of the tests, and prints one summary. docs/internals/testing.md describes the parts.
#
#     scripts/test.sh PART...              `make test` is the part `fast`; `all` stands for all parts
#     scripts/test.sh --prepare PART...    only checks and installs what they need
#     scripts/test.sh --list               prints all parts
#
# A Rust test is in the part `fast`, unless it names another one: #[ignore = "make test-PART"].
#
#     ARGS   selects the tests whose names contain one of its words
#     SEED   determines all random decisions (default: 1)
#     FROM   the revision at which the part `upgrade` starts (default: the newest release)
#     JOBS   the number of test processes at a time (default: two per core, at most eight)
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Each part, and what it needs: see `prepare`, and scripts/prerequisites.sh.
table='
fast
docs
site
exhaustive
bench
models
bugs
counts      valgrind
clients     go java node python clients grpcurl stubs
operator    cluster kubernetes
simulation
faults      root ip nft
load        root
attacks     root
backups     root go node versitygw azurite
s3          root go versitygw
redis       root ip nft go java node python redis sidekiq netcat socat clients libraries
suites      go python suites
programs    root jq go java node python redis netcat nginx chromium openssl grpcurl clients libraries
api         python
console     node chromium
docker      docker
kubernetes  cluster go python versitygw kubernetes
upgrade     cluster go versitygw kubernetes
torture     root ip nft
fuzz
timings     root go'

# The timeout of a test process; a suite has six times as long. It only ends hangs.
timeout=$((1800 + ${E2E_SECONDS:-0}))
max_jobs=${JOBS:-$(($(nproc) < 4 ? 2 * $(nproc) : 8))}
read -ra filters <<<"${ARGS:-}"
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR INSTA_WORKSPACE_ROOT=$PWD E2E_SEED=${SEED:-${E2E_SEED:-1}}
export PROPTEST_RNG_SEED=$E2E_SEED
# Some scenarios open thousands of connections.
ulimit -n hard

run_part() {
    case $part in
        docs) suite docs cargo test --locked --workspace --doc -- "${filters[@]}" ;;
        site) suite site scripts/site.sh ;;
        bench) suite bench cargo test --locked --workspace --bin trilith-bench -- "${filters[@]}" ;;
        models) suite models cargo test --locked --manifest-path e2e/models/Cargo.toml --lib -- "${filters[@]}" ;;
        counts) suite counts make counts ARGS= ;;
        clients)
            max_jobs=1 rust_tests
            ! is_selected go || suite go go -C clients/go test -count=1 .
            for language in java python typescript; do
                ! is_selected "$language" ||
                    suite "$language" "${CARGO_TARGET_DIR:-target}/clients/$language/test"
            done
            ;;
        # Installation, writes, and scaling in both directions.
        operator) build && suite operator scripts/e2e.sh 1 2 ;;
        # These tests use all cores.
        load | torture) max_jobs=1 rust_tests ;;
        attacks) optimised_tests trilith trilith-node ;;
        timings) optimised_tests trilith trilith-node trilith-bench ;;
        # Many of their tests have limits on real time.
        suites) max_jobs=1 rust_tests ;;
        s3) E2E_BACKUP_STORE=s3 rust_tests ;;
        api) build && suite schemathesis scripts/schemathesis.sh "${filters[@]}" ;;
        console)
            build
            # Each width has its own cluster, because a node that was killed too often is a problem.
            for width in ${WIDTHS:-wide narrow}; do
                suite "$width" env --chdir=storage-node/console TRILITH_PROGRAMS="$CARGO_TARGET_DIR/debug" \
                    npx playwright test --project="$width" "${filters[@]}"
            done
            ;;
        docker) build && suite compose e2e/docker/engine.sh e2e/docker/compose.sh ;;
        kubernetes)
            build && suite kubernetes scripts/e2e.sh "${filters[@]}"
            ! is_selected provisioner || suite provisioner go -C e2e/cluster/provisioner test -count=1 .
            ;;
        upgrade) build && suite upgrade scripts/e2e.sh upgrade "${FROM:-}" ;;
        fuzz) suite fuzz scripts/fuzz.sh "${filters[@]}" ;;
        *) rust_tests ;;
    esac
}

fail() {
    echo "$*" >&2
    exit 1
}

is_part() { [[ $1 =~ ^[a-z0-9]+$ ]] && grep -qE "^$1( |$)" <<<"$table"; }

is_selected() {
    local filter
    for filter in "${filters[@]:-}"; do
        [[ $1 != *"$filter"* ]] || return 0
    done
    return 1
}

# needs PART...: prints what these parts need, one word a line.
needs() {
    local owner
    for owner in "$@"; do
        sed -n "s/^$owner //p" <<<"$table"
    done | xargs -rn 1 | sort -u
}

# Checks the system first, because the downloads and builds after that take minutes.
prepare() {
    local need program system=() downloads=()
    for need in $(needs "$@"); do
        case $need in
            azurite | clients | docker | grpcurl | kubernetes | libraries | stubs | suites | versitygw) downloads+=("$need") ;;
            *) system+=("$need") ;;
        esac
    done
    scripts/prerequisites.sh curl script "${system[@]}"
    for need in "${downloads[@]}"; do
        case $need in
            azurite) e2e/clients/prepare.sh azurite >/dev/null ;;
            clients) clients/build.sh ;;
            docker) e2e/docker/engine.sh --prepare ;;
            kubernetes) e2e/cluster/cluster build ;;
            stubs) examples/grpc/build.sh "$CARGO_TARGET_DIR/grpc" ;;
            suites)
                bench/valkey.sh >/dev/null
                e2e/clients/prepare.sh python-suites suites >/dev/null
                ;;
            libraries) e2e/clients/prepare.sh >/dev/null ;;
            *)
                program=$(e2e/cluster/cluster tool "$need")
                PATH=$PATH:${program%/*}
                ;;
        esac
    done
}

# Builds the tests, and the programs that the selected parts run. Each line of `programs` has the name of a
# test program, the folder of its package, and its path. In this order, the long unit tests of the storage node
# start early.
programs=
build() {
    [ -z "$programs" ] || return 0
    storage-node/console/build.sh || exit
    [[ ${parts[*]} =~ ^(fast|exhaustive| )+$ ]] ||
        cargo build --locked --workspace --exclude trilith-fuzz --bins || exit
    programs=$(cargo build --locked --workspace --exclude=trilith-{bench,fuzz} --tests \
        --bin=trilith{,-node,-shop} --message-format=json-render-diagnostics |
        sed -nE 's/.*"manifest_path":"([^"]*)\/Cargo.toml".*"name":"([^"]*)".*"profile":\{[^}]*"test":true.*"executable":"([^"]*)".*/\2\t\1\t\3/p' |
        sort --reverse) || exit
    [ -n "$programs" ] || fail "Cargo did not print the paths of the tests."
}

list_tests() { "$@" --list | sed -n 's/: test$//p'; }

# Runs the Rust tests of the current part. Each scenario has its own process, and so has each test outside
# the part `fast`. The other tests of a program share one.
rust_tests() {
    local name folder program test owner shared
    local -A declared ignored
    build
    while read -r test owner; do
        declared[$test]=$owner
    done < <(grep -rhE -A 3 --include='*.rs' --exclude-dir={target,node_modules,.git} '^ *#\[ignore' . | awk '
        /#\[ignore/ { part = $0; sub(/.*"make test-/, "", part); sub(/"\]$/, "", part) }
        /"make bench-limits"/ { part = "timings" }
        part && match($0, /fn [a-z0-9_]+/) { print substr($0, RSTART + 3, RLENGTH - 3), part; part = "" }')
    while IFS=$'\t' read -r name folder program; do
        ignored=() shared=()
        "$program" --list >/dev/null || fail "$program cannot list its tests."
        for test in $(list_tests "$program" --ignored); do
            ignored[$test]=${declared[${test##*::}]:-unknown}
            is_part "${ignored[$test]}" ||
                fail "The test $test is in no part. Mark it with #[ignore = \"make test-PART\"]."
        done
        for test in $(list_tests "$program"); do
            is_selected "${folder##*/}::$name::$test" || continue
            owner=${ignored[$test]:-fast}
            # The part `s3` repeats all scenarios that work with any backup store.
            if [[ $part::$name::$test = s3::processes::backup::* && ! $test =~ azure|documented|store_failures ]]; then
                owner=s3
            fi
            if [ "$owner" != "$part" ]; then
                # A user may expect these tests to run, so the summary names their part.
                if [[ ($part = fast || ${#filters[@]} -gt 0) && " ${parts[*]} " != *" $owner "* ]]; then
                    skipped+=("$owner")
                fi
            elif [[ $part = fast && $name != processes && $name != runs ]]; then
                shared+=("$test")
            else
                start_job "$test" "$folder" "$program" --include-ignored --nocapture --exact "$test"
            fi
        done
        [ ${#shared[@]} -eq 0 ] || start_job "${folder##*/}::$name" "$folder" "$program" --exact "${shared[@]}"
    done <<<"$programs"
    while [ ${#running[@]} -gt 0 ]; do await_job; done
}

# optimised_tests PROGRAM...: beside attackers or an overload, two slow cores cannot run three nodes of the
# dev profile.
optimised_tests() {
    [ -n "${TRILITH_BIN_DIR:-}" ] || scripts/optimised.sh "$@"
    TRILITH_BIN_DIR=${TRILITH_BIN_DIR:-$CARGO_TARGET_DIR/optimised} max_jobs=1 rust_tests
}

# start_job NAME FOLDER COMMAND...
declare -A running=()
start_job() {
    [ ${#running[@]} -lt "$max_jobs" ] || await_job
    env --chdir="$2" TMPDIR="$scratch" timeout --verbose --kill-after=10 "$timeout" "${@:3}" </dev/null >"$logs/$1.log" 2>&1 &
    running[$!]="$1 $SECONDS"
}

# `wait -n` would miss jobs that have ended before it is called.
await_job() {
    local id status=0
    while true; do
        for id in "${!running[@]}"; do
            ! kill -0 "$id" 2>/dev/null || continue
            wait "$id" || status=$?
            record "${running[$id]% *}" "${running[$id]#* }" "$status"
            unset "running[$id]"
            return
        done
        sleep 0.1
    done
}

# suite NAME COMMAND...: runs tests that have a runner of their own, and shows their output.
suite() {
    local started=$SECONDS status=0
    timeout --foreground --verbose $((6 * timeout)) "${@:2}" </dev/null 2>&1 | tee --ignore-interrupts "$logs/$1.log" || status=$?
    record "$1" "$started" "$status"
}

# record NAME STARTED STATUS: a process that prints no result line as `cargo test` does is one test.
passed=0 failed=0 skipped=() failures=()
record() {
    local log=$logs/$1.log outcome=ok counts good bad others
    counts=$(sed -nE 's/^test result:[^0-9]*([0-9]+) passed; ([0-9]+) failed; ([0-9]+) ignored.*/\1 \2 \3/p' "$log" |
        awk '{ good += $1; bad += $2; others += $3 } END { if (NR) print good, bad, others }')
    read -r good bad others <<<"${counts:-$(($3 == 0)) 0 0}"
    passed=$((passed + good))
    for (( ; others > 0; others--)); do skipped+=("$part"); done
    if [ "$3" -ne 0 ]; then
        outcome=FAILED failed=$((failed + (bad > 0 ? bad : 1)))
        failures+=("${log#"$PWD"/}")
    fi
    printf '%-6s %4d s  %s\n' "$outcome" $((SECONDS - $2)) "$1"
}

summarize() {
    local log
    for log in "${failures[@]}"; do
        printf '\n==== %s\n' "$log"
        tail -n 200 "$log"
    done
    printf '\nThe tests took %d s with SEED=%s. Their logs are in %s.\n' "$SECONDS" "$E2E_SEED" "${CARGO_TARGET_DIR#"$PWD"/}/test-logs"
    [ ${#failures[@]} -eq 0 ] || printf 'Failed: %s\n' "${failures[@]}"
    if [ ${#skipped[@]} -gt 0 ]; then
        printf '%s\n' "${skipped[@]}" | sort | uniq -c |
            awk '{ list = list (NR > 1 ? ", " : "") $2 " " $1 } END { print "Skipped, by part (docs/internals/testing.md): " list }'
    fi
    echo "$passed passed, $failed failed, ${#skipped[@]} skipped"
    [ $((passed + failed)) -gt 0 ] || fail "No test has run."
    [ "$failed" -eq 0 ]
}

# A test that is interrupted leaves its folders and mounts. Its nodes exit shortly after it.
clean_up() {
    kill "${!running[@]}" 2>/dev/null || true
    wait
    timeout 20 bash -c 'while grep -qszxF "TMPDIR=$1" /proc/[0-9]*/environ; do sleep 0.1; done' - "$scratch" || true
    awk -v folder="$scratch/" 'index($2, folder) == 1 { print $2 }' /proc/mounts | xargs -r umount --lazy || true
    rm -rf "$scratch" || true
}

only_prepare=
[ "${1:-}" != --prepare ] || { only_prepare=yes && shift; }
mapfile -t all < <(awk 'NF && $1 != "timings" { print $1 }' <<<"$table")
if [ "$*" = --list ]; then
    printf '%s\n' "${all[@]}"
    exit
fi
parts=("${@:-fast}")
[ "$*" != all ] || parts=("${all[@]}")
for part in "${parts[@]}"; do
    is_part "$part" || fail "There is no part $part. The parts are: ${all[*]}"
done
[[ $max_jobs =~ ^[1-9][0-9]*$ ]] || fail "JOBS is $max_jobs, but must be a positive number."
[[ $E2E_SEED =~ ^[0-9]+$ ]] || fail "SEED is $E2E_SEED, but must be a number."
[[ " ${filters[*]}" != *" -"* ]] || fail "ARGS selects tests by name, and takes no options."
prepare "${parts[@]}"
[ -z "$only_prepare" ] || exit 0

# The name is short, because the paths of Unix sockets are limited. Some servers run as another user.
scratch=$(mktemp --directory --tmpdir trilith-XXXX)
chmod 755 "$scratch"
trap clean_up EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP
for part in "${parts[@]}"; do
    [ ${#parts[@]} -eq 1 ] || printf '\n==== part %s\n' "$part"
    logs=$CARGO_TARGET_DIR/test-logs/$part
    rm -rf "$logs"
    mkdir -p "$logs"
    before=$((passed + failed + ${#skipped[@]}))
    run_part
    [ ${#filters[@]} -gt 0 ] || [ $((passed + failed + ${#skipped[@]})) -gt "$before" ] || fail "The part $part has no tests."
done
summarize
