# shellcheck shell=bash
# `trellis dev` for a run: started in the folder $work, and stopped when the run ends. The folder is removed then.
: "${work:?}"
readonly ready_timeout_s=30
node=

stop() {
  if [[ -n $node ]]; then
    kill "$node" 2>/dev/null || true
    wait "$node" 2>/dev/null || true
  fi
  rm -rf "$work"
}
trap stop EXIT
trap 'exit 130' INT TERM

# export_variables FILE: exports the variables of a file such as `credentials.env`.
export_variables() {
  set -a
  # shellcheck source=/dev/null
  source "$1"
  set +a
}

# start_node TRELLIS NODES [ARGUMENT...]: what follows is for `trellis dev`.
start_node() {
  local binary=$1 nodes=$2 port
  shift 2
  # The reservation ends with this command, so it avoids the default range, in which other tests reserve their ports.
  port=$(cd "${BASH_SOURCE[0]%/*}/../.." && python3 -B -c \
    "from verification import harness; print(harness.reserve_ports($nodes + 1, range(20_000, 30_000)).start)")
  # shellcheck disable=SC2034
  console=http://127.0.0.1:$((port + nodes))/console/
  mkdir -p "$work/data"
  # Some suites check that other regions are rejected.
  TRELLIS_S3_REGION=us-east-1 "$binary" dev --nodes "$nodes" --data "$work/data" --s3 "127.0.0.1:$port" --admin "127.0.0.1:$((port + nodes))" \
    "$@" >"$work/node.log" 2>&1 &
  node=$!
  for ((tenth = 0; tenth < ready_timeout_s * 10; tenth++)); do
    if curl -sf -o /dev/null "http://127.0.0.1:$port/health"; then return; fi
    kill -0 "$node" 2>/dev/null || break
    sleep 0.1
  done
  echo "trellis dev does not serve:"
  tail -n 20 "$work/node.log"
  exit 1
}
