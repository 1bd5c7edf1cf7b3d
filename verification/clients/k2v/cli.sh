#!/usr/bin/env bash
# Every command of Garage's k2v-cli, whose path is the argument. It reads the endpoint, key and an empty bucket from the
# environment. Install it with `cargo install k2v-client --features cli`.
set -euo pipefail
# shellcheck source=../lib.sh
source "$(dirname "$0")/../lib.sh"
readonly k2v=$1

# field EXPRESSION: evaluates a Python expression over the JSON document `d` on standard input.
field() {
  python3 -c "import json, sys; d = json.load(sys.stdin); print($1)"
}

token() {
  "$k2v" read --b64 "$@" | sed -n 1p
}

insert_and_read() {
  head -c 100000 /dev/urandom >value.bin
  "$k2v" insert notes file --file value.bin
  "$k2v" read notes file --raw | cmp - value.bin
  "$k2v" insert notes base64 --b64 aGk=
  says '^hi$' "$k2v" read notes base64 --raw
  says aGk= "$k2v" read notes base64 --json
  says hi "$k2v" read notes base64 --human
  fails_with 'NotFound' "$k2v" read notes missing
}
check k2v-cli inserts and reads in every format insert_and_read

unusual_keys() {
  for key in 'root@plépp' 'a b+c%41' a/b . .. a/../b 'a/.'; do
    "$k2v" insert "$key" "$key" --text "$key"
    [[ $("$k2v" read "$key" "$key" --raw) == "$key" ]]
    [[ $("$k2v" read-range "$key" --all --json | field 'len(d["values"])') == 1 ]]
  done
}
check k2v-cli uses keys with special characters and dot segments unusual_keys

resolve_and_delete() {
  "$k2v" insert notes shared --text one
  "$k2v" insert notes shared --text two
  fails_with 'found 2 values' "$k2v" read notes shared --raw
  "$k2v" insert notes shared --text merged --causality="$(token notes shared)"
  says '^merged$' "$k2v" read notes shared --raw
  "$k2v" delete notes shared --causality="$(token notes shared)"
  says tombstone "$k2v" read notes shared --human
}
check k2v-cli resolves a conflict and deletes resolve_and_delete

poll_item() {
  "$k2v" insert watch item --text old
  local seen
  seen=$(token watch item)
  "$k2v" poll-item watch item --causality="$seen" --timeout 30 --raw >polled.txt &
  "$k2v" insert watch item --text new --causality="$seen"
  wait $!
  [[ $(cat polled.txt) == new ]]
  says 'Delay expired' "$k2v" poll-item watch item --causality="$(token watch item)" --timeout 1 --human
}
check k2v-cli polls an item poll_item

poll_range() {
  "$k2v" insert log a --text other
  "$k2v" insert log b1 --text old
  "$k2v" poll-range log --prefix b --json >first.json
  [[ $(field '*(v["sort_key"] for v in d["values"])' <first.json) == b1 ]]
  "$k2v" poll-range log --prefix b --seen-marker="$(field 'd["seen_marker"]' <first.json)" --timeout 30 --json >next.json &
  "$k2v" insert log b2 --text new
  wait $!
  [[ $(field '*(v["sort_key"] for v in d["values"])' <next.json) == b2 ]]
  says 'Delay expired' "$k2v" poll-range log --prefix b --seen-marker="$(field 'd["seen_marker"]' <next.json)" --timeout 1
}
check k2v-cli polls a range poll_range

ranges() {
  for key in a b1 b2 c; do
    "$k2v" insert range "$key" --text "$key"
  done
  [[ $("$k2v" read-range range --start b --limit 2 --json | field 'len(d["values"]), d["next_key"]') == '2 c' ]]
  says b2 "$k2v" read-range range --prefix b --human
  says range "$k2v" read-index --all --human
  [[ $("$k2v" read-index --prefix ra --json | field 'd["values"][0]["entries"]') == 4 ]]
  [[ $("$k2v" delete-range range --prefix b --json) == 2 ]]
  [[ $("$k2v" read-range range --all --json | field 'len(d["values"])') == 2 ]]
  [[ $("$k2v" read-range range --all --tombstones --json | field 'len(d["values"])') == 4 ]]
}
check k2v-cli reads the index, and reads and deletes ranges ranges

errors() {
  fails_with AccessDenied env AWS_SECRET_ACCESS_KEY=wrong "$k2v" read notes file
  fails_with InvalidRequest "$k2v" insert notes file --text x --causality wrong
}
check k2v-cli shows errors errors
