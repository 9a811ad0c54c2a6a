# Sourced by the scripts: the binary under test, a temporary directory, and helpers for assertions.
set -u
tribunal=${TRIBUNAL:-${TRIBUNAL_BIN:-target/release/tribunal}}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

fail() {
  echo "  $*"
  exit 1
}

# expect CODE COMMAND…: runs it with its output in $scratch/out and $scratch/err, and fails unless it exits so.
expect() {
  local want=$1 code
  shift
  "$@" >"$scratch/out" 2>"$scratch/err"
  code=$?
  [ "$code" = "$want" ] || {
    tail -n 12 "$scratch/out" "$scratch/err"
    fail "exit code $code, not $want: $*"
  }
}

# cases COUNT: prints COUNT with TRIBUNAL_THOROUGH=1, and otherwise a quarter of it.
cases() {
  if [ "${TRIBUNAL_THOROUGH:-}" = 1 ]; then echo "$1"; else echo $(($1 / 4)); fi
}

# property ID VERDICT: the report in $scratch/out (from --json) says so.
property() {
  grep -oE "\"id\":\"$1\",\"title\":\"[^\"]*\",\"class\":\"[a-z]*\",\"verdict\":\"$2\"" "$scratch/out" >/dev/null ||
    fail "the property $1 is not $2: $(grep -oE "\"id\":\"$1\"[^}]*" "$scratch/out")"
}

# operations: how many operations the report in $scratch/out counts as ok.
operations() {
  grep -oE '"ok":[0-9]+' "$scratch/out" | cut -d: -f2 | paste -sd+ - | sed 's/^$/0/' | { read -r sum; echo $((sum)); }
}

# children: prints how many running processes have $scratch in their command line.
children() {
  pgrep -fc -- "$scratch" || true
}

# is_missing NAME: true if it is acceptable that this prerequisite is missing. With TRIBUNAL_REQUIRE_PEERS=1, that is
# only so if it is waived (see peers.sh).
is_missing() {
  [[ ${TRIBUNAL_REQUIRE_PEERS:-} != 1 || " ${TRIBUNAL_MISSING:-} " == *" $1 "* ]]
}

# skipped NAME WHAT: reports that WHAT is skipped because a prerequisite is missing, or fails if it is required.
skipped() {
  is_missing "$1" || fail "$1 is required for $2, and not available; to skip that, set TRIBUNAL_WAIVE=$1"
  echo "  SKIPPED: $2 needs $1"
}

# needs PROGRAM…: ends the script if one of them is not installed.
needs() {
  local program
  for program in "$@"; do
    command -v "$program" >/dev/null && continue
    skipped "$program" "the rest of the script"
    exit 0
  done
}

# in_parallel COUNT FUNCTION ITEM…: calls the function for each item, COUNT at a time, each with a $scratch of its own.
# Prints their output in order, and fails if any of them failed.
in_parallel() {
  local count=$1 function=$2 item failed=
  shift 2
  for item in "$@"; do
    while [ "$(jobs -rp | wc -l)" -ge "$count" ]; do sleep 0.2; done
    mkdir "$scratch/$item"
    (scratch=$scratch/$item && "$function" "$item" && touch "$scratch/passed") >"$scratch/$item.log" 2>&1 &
  done
  wait
  for item in "$@"; do
    cat "$scratch/$item.log"
    [ -e "$scratch/$item/passed" ] || failed+=" $item"
  done
  [ -z "$failed" ] || fail "failed:$failed"
}
