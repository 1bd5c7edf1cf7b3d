# shellcheck shell=bash
# Runs `trellis dev` for the scripts that exercise a built binary. On exit, it is stopped and the directory $work is removed.
work=$(mktemp -d)
readonly work
node=
trap '[[ -z $node ]] || { kill "$node" 2>/dev/null; wait "$node"; } || true; rm -rf "$work"' EXIT

# start COMMAND...: runs a `trellis dev` command on ./data and a free port, and waits for the line that reports it as ready.
start() {
  exec {output}< <(exec "$@" --data data --s3 127.0.0.1:0 --log error)
  node=$!
  read -r -u "$output" || { echo 'error: the cluster did not start' >&2 && exit 1; }
  unset AWS_CA_BUNDLE
  # shellcheck source=/dev/null
  . data/credentials.env
}

# An instrumented binary writes its profile when it exits.
stop() {
  kill "$node"
  wait "$node"
  node=
  exec {output}<&-
}
