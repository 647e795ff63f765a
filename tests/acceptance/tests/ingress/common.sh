set -u
PATH=$PROGRAMS:$PATH:/usr/sbin
failed=0
trap 'kill $(jobs -p)' EXIT

# start NAME COMMAND...: runs a server until the script ends.
start() { "${@:2}" >"$1.log" 2>&1 & }

# expect REGEX COMMAND...: retries the command until its output, joined into one line, matches.
expect() {
  local end=$((SECONDS + 60)) output
  until output=$("${@:2}" 2>&1 | tr -d '\r' | tr '\n' ' '); grep -Eq -- "$1" <<<"$output"; do
    if ((SECONDS > (failed ? end - 55 : end))); then
      echo "FAILED ${*:2}: expected /$1/, got: $output"
      failed=1
      return
    fi
    sleep 0.2
  done
  echo "ok ${*:2}"
}
