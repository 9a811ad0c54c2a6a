#!/usr/bin/env bash
# Usage, as root: scenarios.sh SCENARIO. TRIBUNAL names the binary.
tests=$(cd "$(dirname "$0")/.." && pwd)
source "$tests/../scripts/lib.sh" || exit
cd "$scratch" || exit 1
export XDG_CACHE_HOME=$scratch/cache
mkdir project
cp "$tests/toy/"{careless,client}.py project
toy='register none {name} {client} {peer} {n1}'
run=("$tribunal" run --system project/store.toml --seed 1 --keys 2 --min-ok 1 --no-sensitivity)

# Usage: system SETTINGS LINE…. Writes an image with these settings, and a system file with these lines in [node].
system() {
  python3 "$tests/toy/make_image.py" project/toy.tar "$1"
  printf '%s\n' '[node]' 'count = 1' 'image = "toy.tar"' "${@:2}" >project/store.toml
  sed -n '/^\[client/,/register/p' "$tests/toy/store.toml" >>project/store.toml
}

# Usage: survives FAULT. The toy loses acknowledged writes unless its files outlast the fault.
survives() {
  printf '[[steps]]\nfault = "%s"\ntarget = "n1"\nfor = "1s"\n' "$1" >fault.toml
  expect 0 "${run[@]}" --nemesis fault.toml --time-limit 4s "${@:2}"
}

private_files() {
  echo mine >project/notes
  system '{}' "command = 'python3 -S careless.py . /app/server.py $toy {data}'"
  local before
  before=$(tar --sort=name -c project | sha256sum)
  for _ in 1 2; do expect 0 "${run[@]}" --nemesis none --time-limit 1s; done
  [ "$(tar --sort=name -c project | sha256sum)" = "$before" ] || fail "the project has changed: $(ls -ln project)"
}

# Without an image, `read_only` protects the project. The run directory is inside it, as it is by default.
read_only_project() {
  echo mine >project/notes
  cp "$tests/toy/server.py" project
  cat >project/start.sh <<'END'
for attempt in "chown -R 999 notes" "chmod 777 ." "touch $1/new" "rm notes"; do $attempt; done
shift
exec python3 -S server.py "$@"
END
  sed "s/^count.*/count = 1\nread_only = true/; s/python3 -S server.py WORKLOAD BUG/sh start.sh {folder} register none/" \
    "$tests/toy/store.toml" >project/store.toml
  mkdir project/runs
  checksum() { tar --sort=name --exclude=runs -c project | sha256sum; }
  local before outside=("${run[@]}")
  local run=("${run[@]}" --runs-dir project/runs --nemesis none --time-limit 1s)
  before=$(checksum)
  expect 0 "${run[@]}" --disk real
  expect 0 "${run[@]}" --network auto
  [ "$(checksum)" = "$before" ] || fail "the project has changed: $(ls -ln project)"
  expect 0 "${outside[@]}" --nemesis none --time-limit 1s
  sed -i /^read_only/d project/store.toml
  expect 0 "${run[@]}"
  [ ! -e project/notes ] || fail "by default, a node may change the project"
}

own_settings() {
  local check="import os; assert (os.getuid(), sorted(os.getgroups()), os.environ['HOME']) == (4242, [77, 4242], '/app')"
  system '{"Entrypoint": ["python3", "-S", "server.py"], "WorkingDir": "/app", "User": "toy", "StopSignal": "SIGINT", "Volumes": {"/data": {}}}' \
    "command = '@image $toy /data'" "init = ['python3', '-S', '-c', \"$check\"]"
  survives restart --keep-data
  grep -q KeyboardInterrupt runs/run/latest/nodes/n1/log || fail "STOPSIGNAL was ignored"
  [ -s runs/run/latest/nodes/n1/data/data/log ] || fail "the volume is not in the data directory"

  system '{"Entrypoint": ["python3", "-S", "-c"], "Cmd": ["raise SystemExit(\"error: the default command\")"]}'
  expect 4 "${run[@]}"
  grep -q 'the default command' out err || fail "CMD was ignored: $(cat out err)"
}

lasting_files() {
  local server="python3 -S /app/server.py $toy" volume='{"Volumes": {"/data": {}}}'
  system "$volume" "command = '$server .'"
  survives kill
  system "$volume" "command = '$server /data'" "env.UNUSED = '{data}'"
  survives kill
  system "$volume" "command = '$server /data'" "disk = 'volatile'"
  survives kill --allow-untested power-failure
  system '{}' "command = '$server /data'" "data_path = '/data'" "ready = 'test -e {data}/log'"
  survives kill
  # The rest of the image starts fresh, which shows that these runs notice a loss.
  system '{}' "command = '$server /app'"
  expect 1 "${run[@]}" --nemesis kill --nemesis-interval 1s --time-limit 60s --fail-fast
}

"$1"
