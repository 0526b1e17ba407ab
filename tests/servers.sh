# shellcheck shell=bash
# For suites that run against servers on this machine: a folder for their data, a cluster of three processes, and the end of
# all that was started, however the suite ends. Sourced, under `set -euo pipefail`.
#
#   make_data FOLDER                      $data: a new folder in it, removed at the end
#   COMMAND… & at_end_stop $!             a process that ends with the suite
#   await_redis PORT PROCESS LOG          returns when that process answers there
#   start_cluster PROGRAM LOG FLAG…       runs `quorate dev` with these flags; returns when all nodes serve
#   start_production PROGRAM LOG PORT …   likewise tests/production, in $data; exports APP_USER and APP_PASSWORD
#   as_admin PORT COMMAND…                redis-cli as the default user of that cluster
#   check_no_denials PORT…                prints the requests that these nodes have denied since the last call, and fails if any

started=()
declare -A start_times=()
data=""

# start_time PROCESS: in clock ticks since boot, or nothing if the process has exited.
start_time() {
    local stat
    { read -r stat <"/proc/$1/stat"; } 2>/dev/null || return 0
    read -ra stat <<<"${stat##*) }"
    echo "${stat[19]}"
}

stop_all() {
    local process running=()
    # The id of a process that has exited may now belong to a process or thread of another suite.
    for process in "${started[@]}"; do
        [ "$(start_time "$process")" != "${start_times[$process]:-exited}" ] || running+=("$process")
    done
    # All together: nodes that stop one after the other look for a leader among those that are left.
    for process in "${running[@]}"; do kill "$process" 2>/dev/null || true; done
    for process in "${running[@]}"; do wait "$process" 2>/dev/null || true; done
    [ -z "$data" ] || rm -rf "$data"
}
trap stop_all EXIT
trap 'exit 130' INT TERM

make_data() {
    data=$(mktemp -d "$1/data.XXXXXX")
}

at_end_stop() {
    started+=("$1")
    start_times[$1]=$(start_time "$1")
}

await_redis() {
    # By its process: another server may have the port.
    until redis-cli -p "$1" INFO server 2>/dev/null | tr -d '\r' | grep -qx "process_id:$2"; do
        kill -0 "$2" 2>/dev/null || { echo "the server for port $1 has ended:"; cat "$3"; exit 1; }
        sleep 0.1
    done
}

start_cluster() {
    start_supervisor "$2" "$1" dev --json "${@:3}"
}

start_production() {
    start_supervisor "$2" env "QUORATE=$1" "$(dirname "${BASH_SOURCE[0]}")/production" "$data" "${@:3}"
    grep -v '^{' "$2"
    # shellcheck source=/dev/null
    . "$data/login"
}

as_admin() {
    REDISCLI_AUTH=$(cat "$data/quorate-cluster/password") redis-cli -e -p "$@"
}

check_no_denials() {
    local port denied status=0
    for port in "$@"; do
        denied=$(as_admin "$port" ACL LOG) && as_admin "$port" ACL LOG RESET >/dev/null || return
        [ -z "$denied" ] && continue
        echo "FAILED port $port denied requests: $(grep -xA1 -e reason -e object <<<"$denied" | paste -sd' ')"
        status=1
    done
    return "$status"
}

start_supervisor() {
    local log=$1 process
    shift
    # The log of an earlier run must not count.
    : >"$log"
    # In a session of its own: a signal to the suite must not end the cluster before its clients.
    setsid "$@" </dev/null >"$log" 2>&1 &
    process=$!
    at_end_stop "$process"
    # Its own check is over then, and nobody else writes. It ends by itself if it does not come up in time.
    until grep -q '"event":"up"' "$log"; do
        kill -0 "$process" 2>/dev/null || { echo "the cluster did not come up:"; cat "$log"; exit 1; }
        sleep 0.1
    done
}
