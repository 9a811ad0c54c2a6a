# Sourced by the scripts that follow a failure to its fix. After the first command, they paste what Tribunal has printed.
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
needs python3 git
tests=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
tribunal=$(realpath "$tribunal")
export TRIBUNAL_OPTION_PASSWORD=Wq47heron

# project DIRECTORY: enters a Git repository with a copy of a store.
project() {
  cp -r "$1" "$scratch/project" && cd "$scratch/project" || fail "cannot copy $1"
  git init -q && git add . && git -c user.name=test -c user.email=test@example.com commit -qm store || fail "cannot commit"
}

# toy_store BUG…, reference_store BUG: the same, with these bugs.
toy_store() {
  project "$tests/scripts/toy_store"
  printf '%s\n' "$@" >bugs.txt
}
reference_store() {
  project "$tests/e2e/reference_store"
  sed -i "s/^bug = .*/bug = \"$1\"/" store.toml
}

# shows TEXT: the last command has printed it.
shows() {
  grep -qF -- "$1" "$scratch/out" "$scratch/err" || fail "no '$1' in: $(tail -n 12 "$scratch/out" "$scratch/err")"
}

# printed LABEL: the command that the last one has printed after this label.
printed() {
  sed -n "s/^ *$1: //p" "$scratch/out" | head -n 1 | grep . || echo "echo no line has the label $1; exit 99"
}

# shrink_and_save FLAG…: shrinks the last failure, or as $shrink says, repeats its bundle in an empty directory, and saves it.
shrink_and_save() {
  expect 0 bash -c "${shrink:-$(printed shrink)} $*"
  cp "$scratch/out" "$scratch/shrunk"
  local repeat save bundle elsewhere
  repeat=$(printed repeat) save=$(printed save) bundle=$(printed bundle)

  elsewhere=$(mktemp -d -p "$scratch")
  run=$(dirname "$(printed report)")
  touch "$run/traffic.pcap"
  expect 0 bash -c "$bundle"
  mv ./*.tar.gz "$scratch/bundle.tar.gz" && tar xzf "$scratch/bundle.tar.gz" -C "$elsewhere" || fail "no bundle"
  [ -z "$(find "$elsewhere" -name '*.pcap')" ] || fail "the bundle has captured packets"
  ! grep -r "$TRIBUNAL_OPTION_PASSWORD" "$elsewhere" || fail "the bundle has the password"
  if [ -e store.toml ]; then
    grep -q "$(git rev-parse HEAD)" "$elsewhere/$run/summary.md" || fail "the summary lacks the commit"
  fi
  (cd "$elsewhere" && expect 1 bash -c "$repeat ${repetitions:-}") || exit 1

  expect 0 bash -c "$save --repeat 1"
  campaign=$(printed 'next, run')
}

# passes_after COMMAND…: the saved tests pass once this has fixed the store, and need none of the earlier runs.
passes_after() {
  rm -r runs
  "$@"
  expect 0 bash -c "$campaign"
}
