#!/usr/bin/env bash
# Usage: hosts.sh scenarios.sh TRIBUNAL SCENARIO [ARGUMENT…]
#
# Runs one of the scenarios below in the working directory, with the toy store on the hosts that hosts.sh made.
set -u
toy=$(dirname "$0")/../toy
tribunal=$1

fail() {
  echo "$*"
  tail -n 30 out
  exit 1
}

# Usage: system USER BUG. Writes the toy's system file, in a directory whose name a shell would misread.
system() {
  directory="it's \$(a) toy"
  file=$directory/store.toml
  mkdir -p "$directory"
  cp "$toy"/*.py "$directory"
  {
    echo "hosts = ['$1@db1', '$1@db2', '$1@db3']"
    echo "ssh.upload = ['server.py']"
    sed "s/WORKLOAD BUG/register $2/; /^count/d; /^functions.[^r]/d" "$toy/store.toml"
  } >"$file"
}

# Usage: expect CODE TEXT ARGUMENT…. Runs Tribunal, and checks its exit code and its output.
expect() {
  local expected=$1 text=$2 code
  shift 2
  "$tribunal" "$@" >out 2>&1
  code=$?
  [ $code = "$expected" ] || fail "$*: exit code $code, not $expected"
  grep -qE -- "$text" out || fail "$*: the output lacks: $text"
}

declared_client() {
  system root none
  sed -i '/^\[client]/,$d; /^disk/d' "$file"
  cat "$toy/declared.toml" >>"$file"
  expect 0 ^PASS run --system "$file" --nemesis none --time-limit 3s --op-timeout 10s --keys 2 --min-ok 10
}

reports_taken_port() {
  system guest none
  sed -i '/^disk/d' "$file"
  for port in 2381 2379; do
    nsenter -t "$(cat "$HOSTS/db2/pid")" -n python3 -u -m http.server --bind 0.0.0.0 $port >"$port.out" 2>>requests &
    until [ -s "$port.out" ]; do
      kill -0 $! || fail "the server on port $port has exited"
      sleep 0.05
    done
    expect 4 "192.0.2.2:$port: another program on SSH host guest@db2" run --system "$file" --network proxy --nemesis none
  done
  system ops none
  expect 0 ^PASS run --system "$file" --network private --nemesis none --time-limit 3s --op-timeout 10s --keys 2 --min-ok 10
  [ ! -s requests ] || fail "the host's own server got requests: $(cat requests)"
}

# Prints what Tribunal has on the given hosts: processes and the directories of nodes. Mounts, devices and clocks belong
# to those processes.
traces() {
  local host
  for host in "$@"; do
    nsenter -t "$(cat "$HOSTS/$host/pid")" -p -m ps -eo args= | grep -vE '^(ps |bash -ec serve|sshd|.*<defunct>)'
    find "$HOSTS/$host/users" -maxdepth 4 -path '*/.cache/tribunal/*' -type d
  done
}

# Usage: is_clean_within SECONDS HOST…
is_clean_within() {
  local deadline=$((${EPOCHREALTIME/[.,]/} + $1 * 1000000))
  shift
  until [ -z "$(traces "$@")" ]; do
    [ "${EPOCHREALTIME/[.,]/}" -lt $deadline ] || fail "left behind: $(traces "$@")"
    sleep 0.05
  done
}

# Usage: start_until FAULT. Starts a run in the background, and returns while that fault is in effect.
start_until() {
  rm -rf runs
  "$tribunal" run --system "$file" --nemesis "$1" --nemesis-interval 3s --time-limit 120s --rate 20 --concurrency 3 --seed 1 >out 2>&1 &
  # A restart is proved when it is over, and a bad sector only on the one node of the toy that has a file.
  for _ in $(seq 1200); do
    if grep -hs '"type":"nemesis"' runs/run/*-1/history.jsonl | tail -n 1 | grep -q '"action":"\(effective\|start","kind":"\(restart\|latent-sector\)\)"'; then
      [ -n "$(traces db1 db2 db3)" ] || fail "the nodes are not where this test looks for them"
      return
    fi
    kill -0 $! 2>/dev/null || break
    sleep 0.1
  done
  fail "$1 had no effect"
}

passes_and_finds_the_bug() {
  system ops none
  # The toy's nodes talk only to forward requests. A short partition could therefore drop nothing, above all after a kill.
  # After one, the clients may still wait for their timeouts, so the disk goes first.
  printf '[[steps]]\nfault = "%s"\ntarget = "%s"\nfor = "%s"\n' \
    slow-sync n1 2s isolate n1 3s pause n2 1s wall-clock-jump n3 1s kill all 1s >faults.toml
  expect 0 'faults that took effect' run --system "$file" --nemesis faults.toml --time-limit 14s --rate 40 --seed 1 --verbose
  for kind in isolate slow-sync pause wall-clock-jump kill; do
    grep -q "$kind [1-9] of " out || fail "$kind had no effect"
  done
  grep -q 'Sometimes: n2 starts' runs/run/latest/report.json || fail "the assertion of n2 is missing"
  is_clean_within 0 db1 db2 db3
  system ops stale-reads
  expect 1 'stale' run --system "$file" --nemesis isolate --nemesis-interval 1s --time-limit 60s --fail-fast --rate 100 --seed 1
}

leaves_the_users_files_alone() {
  system ops none
  echo mine >"$directory/notes"
  sed -i "s#^ssh.upload.*#ssh.upload = ['*.py', 'notes']\nssh.directory = '~/data'#; s#-S server.py#-S careless.py . server.py#" "$file"
  mkdir "$HOSTS/db1/users/ops/data"
  echo mine >"$HOSTS/db1/users/ops/data/notes"
  checksum() { tar --sort=name --mtime=@0 -cP "$directory" "$HOSTS/db1/users/ops/data" | sha256sum; }
  local before
  before=$(checksum)
  for _ in 1 2; do
    expect 0 '^PASS' run --system "$file" --nemesis none --time-limit 1s --min-ok 1
  done
  [ "$(checksum)" = "$before" ] || fail "files have changed: $(ls -lR "$directory" "$HOSTS/db1/users/ops")"
  [ -d "$HOSTS/db2/users/ops/data" ] || fail "~ is not the home directory: $(ls -A "$HOSTS/db2/users/ops")"
}

uses_other_directories() {
  system ops none
  sed -i "2i ssh.agent_directory = '/run/users/programs'\nssh.keep_data = true" "$file"
  # A forwarding that can be set up only once must not stop the second login.
  printf '%s\n' 'LocalForward 7999 localhost:1' 'ExitOnForwardFailure yes' 'ControlMaster auto' "ControlPath $HOSTS/master-%h" >>"$HOSTS/root/.ssh/config"
  nsenter -t "$(cat "$HOSTS/db1/pid")" -m sh -c 'mount --bind /run/users/ops /run/users/ops && mount -o remount,bind,noexec /run/users/ops'
  expect 0 '^PASS' run --system "$file" --nemesis none --time-limit 1s --min-ok 1
  [ -s "$HOSTS/db1$(sed 's,^ops@db1:/run,,' runs/run/latest/nodes/n1/kept-data.txt)/log" ] || fail "the data is not where the run says"
}

works_without_privileges() {
  system guest none
  expect 3 '/dev/net/tun' doctor "$file"
  grep -q 'faults on these hosts: kill, pause' out || fail "doctor does not list the faults"
  expect 64 'isolate needs the private network' run --system "$file" --nemesis isolate
  expect 0 '^PASS' run --system "$file" --nemesis kill,pause --nemesis-interval 1s --time-limit 6s --rate 40 --seed 1 --allow-untested faults,power-failure,volatile-disk
  expect 0 'sudo = true' run --system "$file" --nemesis-interval 1s --time-limit 3s --min-ok 1 --seed 1 --allow-untested faults,power-failure,volatile-disk
  grep -q 'cannot be injected here' runs/run/latest/summary.md || fail "the report omits the partitions: $(cat runs/run/latest/summary.md)"
  is_clean_within 0 db1 db2 db3
}

reports_bad_hosts_before_anything_starts() {
  system ops none
  sed -i 's/ops@db[12]/ops@absent/g; s/ops@db3/ops@stranger/' "$file"
  expect 4 'SSH host ops@absent: cannot log in' run --system "$file"
  sed -i 's/ops@absent/ops@stranger/g' "$file"
  expect 4 'Host key verification failed' run --system "$file"
  system ops none
  # The header of a program for RISC-V.
  printf '\177ELF\2\1\1\0\0\0\0\0\0\0\0\0\2\0\363\0' >"$directory/agent"
  sed -i '2i ssh.agent = "agent"' "$file"
  expect 4 'the agent is built for riscv64' run --system "$file"
  [ ! -e runs/run ] || fail "a run was started"
  is_clean_within 0 db1 db2 db3
}

# The arguments are the faults during which Tribunal is killed.
leaves_nothing_when_killed() {
  local fault
  system ops none
  for fault in "$@"; do
    start_until "$fault"
    kill -KILL $!
    wait $! 2>/dev/null
    is_clean_within 5 db1 db2 db3
    echo "$fault: nothing is left"
  done
}

leaves_nothing_after_a_silent_loss() {
  system ops none
  start_until pause
  # Without a bridge, the packets of each host vanish, and neither side gets an error.
  for host in db1 db2 db3; do ip link set $host nomaster; done
  is_clean_within 5 db1 db2 db3
  wait $!
  [ $? = 4 ] || fail "the loss of a host must not count against the system"
  grep -qE '^HARNESS ERROR[^:]*lost the connection to SSH host' out || fail "the loss is not reported first"
}

a_broken_connection_is_a_harness_error() {
  system ops none
  start_until pause
  # The server's end of the connection, inside the host's own PID namespace.
  local inside=(nsenter -t "$(cat "$HOSTS/db2/pid")" -p -m)
  "${inside[@]}" kill -KILL $("${inside[@]}" pgrep -f '^sshd[a-z-]*: ops')
  wait $!
  [ $? = 4 ] || fail "a broken connection must not count against the system"
  grep -q 'HARNESS ERROR.*lost the connection to SSH host ops@db2' out || fail "the cause is not named"
  is_clean_within 10 db1 db2 db3
}

"${@:2}"
