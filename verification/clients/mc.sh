# shellcheck shell=bash
# MinIO's client: what people type who have used MinIO. Without it, the suite says so and ends.
set -euo pipefail
source "$CLIENTS/lib.sh"

# Midnight Commander has the same name, and Debian packages of MinIO's client another one.
find_client() {
  for client in "${MC:-${MINIO_CLIENT:-}}" mc mcli; do
    if [[ -n $client ]] && "$client" ilm --help >/dev/null 2>&1 </dev/null; then
      command -v "$client"
      return
    fi
  done
}
mc=$(find_client)
readonly mc
if [[ -z $mc ]]; then
  echo "SKIP mc: MinIO's client is not there; MC names it, and \`micromamba create -p FOLDER -c conda-forge minio-client\` installs it"
  exit 0
fi
export MC_CONFIG_DIR=$PWD/settings
readonly bucket=store/mc-$RUN

connect() {
  "$mc" alias set store "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY"
  "$mc" ping --count 1 store
  "$mc" mb "$bucket"
}
check mc: alias, ping, mb connect

mirror() {
  real_tree tree
  "$mc" mirror --quiet tree "$bucket/tree"
  nothing_from "$mc" diff tree "$bucket/tree"
  rm "$(some_files tree 1)"
  find tree -type d -empty -delete
  "$mc" mirror --quiet --overwrite --remove tree "$bucket/tree"
  "$mc" mirror --quiet "$bucket/tree" back
  diff -r tree back
}
check mc: mirror there and back mirror
end_if_brief

lifecycle() {
  "$mc" ilm rule add --prefix tmp/ --expire-days 30 "$bucket"
  "$mc" ilm rule add --noncurrent-expire-days 7 "$bucket"
  "$mc" ilm rule export "$bucket" >rules
  grep -q '"Days":30' rules
  "$mc" ilm rule import "$bucket" <rules
  says '"NoncurrentDays":7' "$mc" ilm rule export "$bucket"
  "$mc" ilm rule rm --all --force "$bucket"
}
check mc: ilm rule lifecycle

tags() {
  echo hello >file
  "$mc" cp --attr 'Cache-Control=max-age=9;colour=red' file "$bucket/file"
  "$mc" tag set "$bucket/file" 'a=b&c=d'
  says '"c":"d"' "$mc" tag list --json "$bucket/file"
  "$mc" tag set "$bucket" team=x
  says '"team":"x"' "$mc" tag list --json "$bucket"
  says 'max-age=9' "$mc" stat --json "$bucket/file"
}
check mc: tag, cp --attr, stat tags

extensions() {
  says "$bucket/file" "$mc" find "$bucket" --tags c=d
  says "$bucket/file" "$mc" find "$bucket" --metadata X-Amz-Meta-Colour=red
  fails_with "admin API is not implemented" "$mc" admin user list store
  timeout 20 "$mc" watch "$bucket" >watched 2>&1 || true
  grep -q "Watch. is not supported" watched
  fails_with x-minio-force-delete "$mc" rm --purge --force "$bucket/file"
}
check mc: find by metadata, unsupported extensions extensions

anonymous() {
  local url=$AWS_ENDPOINT_URL/${bucket#store/}/file
  "$mc" anonymous set download "$bucket"
  says download "$mc" anonymous get "$bucket"
  [[ $(curl -sf "$url") == hello ]]
  "$mc" anonymous set private "$bucket"
  [[ $(curl -s -o none -w '%{http_code}' "$url") == 403 ]]
}
check mc: anonymous set download anonymous

share() {
  local url
  url=$("$mc" share download --json "$bucket/file" | sed 's/.*"share":"\([^"]*\)".*/\1/; s/\\u0026/\&/g')
  [[ $(curl -sf "$url") == hello ]]
}
check mc: share download share

readonly versioned=$bucket-versions locked=$bucket-locked

versions() {
  "$mc" mb "$versioned"
  "$mc" version enable "$versioned"
  says enabled "$mc" version info "$versioned"
  echo one | "$mc" pipe "$versioned/file"
  echo two | "$mc" pipe "$versioned/file"
  "$mc" rm "$versioned/file"
  [[ $("$mc" ls --versions "$versioned" | wc -l) == 3 ]]
  nothing_from "$mc" ls "$versioned"
}
check mc: version enable, ls --versions versions

undo() {
  "$mc" undo "$versioned/file"
  [[ $("$mc" cat "$versioned/file") == two ]]
  "$mc" undo "$versioned/file"
  [[ $("$mc" cat "$versioned/file") == one ]]
  "$mc" version suspend "$versioned"
  says suspended "$mc" version info "$versioned"
  "$mc" rb --force "$versioned"
}
check mc: undo, version suspend undo

retention() {
  "$mc" mb --with-lock "$locked"
  "$mc" retention set --default governance 1d "$locked"
  says GOVERNANCE "$mc" retention info --default "$locked"
  "$mc" cp file "$locked/file"
  "$mc" retention set governance 2d "$locked/file"
  says GOVERNANCE "$mc" retention info "$locked/file"
  fails_with 'object lock' "$mc" rm --versions --force "$locked/file"
  [[ $("$mc" cat "$locked/file") == hello ]]
}
check mc: mb --with-lock, retention retention

legal_hold() {
  "$mc" legalhold set "$locked/file"
  says ON "$mc" legalhold info "$locked/file"
  fails_with 'object lock' "$mc" rm --versions --force --bypass "$locked/file"
  "$mc" legalhold clear "$locked/file"
  "$mc" rm --versions --force --bypass "$locked/file"
  "$mc" rb "$locked"
}
check mc: legalhold, rm --bypass legal_hold

remove() {
  "$mc" rb --force "$bucket"
  "$mc" ls store >buckets
  ! grep -q "${bucket#store/}" buckets
}
check mc: rb --force remove
