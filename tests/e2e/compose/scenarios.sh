#!/usr/bin/env bash
# Usage, inside tests/scripts/sandbox: scenarios.sh ENGINE SCENARIO. TRIBUNAL names the binary.
tests=$(cd "$(dirname "$0")/.." && pwd)
source "$tests/../scripts/lib.sh" || exit
engine=$1
[ "$(hostname)" = sandbox ] || fail "run this inside tests/scripts/sandbox"
cd "$scratch" || exit 1
export XDG_CACHE_HOME=$scratch/cache BUG=none

python3 "$tests/toy/make_image.py" toy.tar
expect 0 "$engine" load --input toy.tar
cp "$tests/compose/compose.yaml" .
expect 0 "$tribunal" init --from-compose compose.yaml
cp "$tests/toy/client.py" .
sed -i "1i engine = \"$engine\"" store.toml
expect 0 "$engine" run --detach --name bystander --network none localhost/toy:1 python3 -S -c 'import time; time.sleep(900)'
run=("$tribunal" run --system store.toml --seed 1 --keys 2 --min-ok 10 --no-sensitivity)

labeled() {
  "$engine" container ls -aq --filter label=tribunal.owner
  "$engine" network ls -q --filter label=tribunal.owner
  "$engine" volume ls -q --filter label=tribunal.owner
}

is_clean() {
  [ -z "$(labeled)" ]
}

eventually() {
  local deadline=$((SECONDS + 120))
  until "$@"; do
    [ $SECONDS -lt $deadline ] || fail "not within two minutes: $*"
    sleep 0.1
  done
}

# Starts a run whose only fault lasts for minutes, and returns once that has taken effect. Sets `pid`.
during() {
  printf '[[steps]]\nfault = "%s"\ntarget = "n2"\nfor = "5m"\n' "$1" >"$1.toml"
  rm -rf runs
  "${run[@]}" --nemesis "$1.toml" --time-limit 10m >run.log 2>&1 &
  pid=$!
  has_effect() {
    kill -0 $pid || fail "$(cat run.log)"
    grep -qs '"action":"effective"' runs/run/latest/history.jsonl
  }
  eventually has_effect
}

declared_client() {
  sed -i '/^\[client]/,$d' store.toml
  cat "$tests/toy/declared.toml" >>store.toml
  expect 0 "${run[@]}" --nemesis none --time-limit 3s --op-timeout 10s
}

verdicts() {
  printf '[[steps]]\nfault = "%s"\ntarget = "%s"\nfor = "3s"\n' isolate n1 pause n2 kill n1 >faults.toml
  expect 0 "${run[@]}" --nemesis faults.toml --time-limit 15s
  for kind in pause kill isolate; do
    zgrep -q "\"action\":\"effective\",\"kind\":\"$kind\"" runs/run/latest/history.jsonl.gz || fail "$kind had no effect"
  done
  grep -q 'Sometimes: n2 starts' runs/run/latest/report.json || fail "the assertion of n2 is missing"
  is_clean || fail "left after a run: $(labeled)"
  BUG=stale-reads expect 1 "${run[@]}" --nemesis isolate --nemesis-interval 2s --time-limit 2m --fail-fast
}

# The node cannot parse the log in the data directory, so it starts only if its own is empty.
private_files() {
  mkdir -p project/{conf,data,bound,source}
  cp "$tests/toy/"{careless,client}.py project
  echo mine | tee project/{conf,bound,source}/notes >/dev/null
  echo 'not the log of this run' >project/data/log
  cat >project/compose.yaml <<END
services:
  db:
    image: localhost/toy:1
    pull_policy: never
    expose: [7000]
    command: python3 -S /careless.py /etc/toy:/data:/var/lib/toy:/new:/src /app/server.py register none n1 0.0.0.0:7000 0.0.0.0:7001 db:7001 /data
    volumes: [./careless.py:/careless.py, ./conf:/etc/toy, ./data:/data, bound:/var/lib/toy, ./new:/new, ./source:/src]
volumes:
  bound: {driver_opts: {type: none, o: bind, device: $PWD/project/bound}}
END
  sed '/^services/d' store.toml >project/store.toml
  local run=("$tribunal" run --system project/store.toml --nemesis none --time-limit 1s --min-ok 1) before
  expect 4 "${run[@]}"
  grep -qF 'mounts."/src" = "copy"' out err || fail "the setting is not named: $(cat out err)"
  printf '[mounts]\n"/src" = "copy"\n' >>project/store.toml
  before=$(tar --sort=name -c project | sha256sum)
  expect 0 "${run[@]}"
  expect 0 "${run[@]}"
  [ "$(tar --sort=name -c project | sha256sum)" = "$before" ] || fail "the project has changed: $(ls -lR project)"
}

# Every part of this project is needed for its nodes to start.
whole_project() {
  mkdir -p project/more
  cp client.py project
  printf 'PASSWORD=secret\nCOMPOSE_PROFILES=tools\n' >project/.env
  cat >project/compose.yaml <<'END'
include: [more/compose.yaml]
services:
  db:
    image: localhost/toy:1
    pull_policy: never
    expose: [7000]
    deploy: {replicas: 2}
    depends_on: [primary]
    networks: [shop]
    stop_signal: SIGINT
    command: python3 -S -c 'raise SystemExit("the override file was ignored")'
  join:
    image: localhost/toy:1
    profiles: [tools]
    secrets: [password]
    networks: [shop]
    command: python3 -S -c 'raise SystemExit("cannot join with " + open("/run/secrets/password").read())'
secrets:
  password: {environment: PASSWORD}
END
  cat >project/more/compose.yaml <<'END'
services:
  primary:
    image: localhost/toy:1
    networks: [shop]
    command: python3 -S /app/server.py register none n1 0.0.0.0:7000 0.0.0.0:7001 primary:7001 /
networks:
  shop: {external: true}
END
  echo 'services: {db: {command: "python3 -S /app/server.py register none n2 0.0.0.0:7000 0.0.0.0:7001 project-primary-1:7001 /"}}' >project/compose.override.yaml
  sed 's/^services.*/services = ["primary", "db"]/' store.toml >project/store.toml
  printf '[[steps]]\nfault = "restart"\ntarget = "n3"\nfor = "1s"\n' >restart.toml
  local run=("$tribunal" run --system project/store.toml --min-ok 1 --no-sensitivity)
  expect 0 "${run[@]}" --nemesis restart.toml --time-limit 8s
  grep -q KeyboardInterrupt runs/run/latest/nodes/n3/log || fail "stop_signal was ignored"
  grep -q 'cannot join with secret' runs/run/latest/services/join.log || fail "the log of a service is missing"
  rm project/compose.override.yaml
  sed -i 's/depends_on: .*/depends_on: {join: {condition: service_completed_successfully}}/' project/compose.yaml
  expect 4 "${run[@]}" --nemesis none
  grep -q 'the service "join" exited 1.*cannot join' out err || fail "the failed service is not reported: $(cat out err)"
}

# The nodes have their own ports, and talk by multicast, by broadcast and through a proxy.
no_way_around() {
  mkdir project
  cp "$tests/compose/beacon.py" project
  cat >project/compose.yaml <<'END'
x-node: &node {image: "localhost/toy:1", volumes: ["./beacon.py:/beacon.py:ro", "shared:/shared"]}
services:
  a: {<<: *node, expose: [7001], command: python3 -S /beacon.py a 7001}
  b: {<<: *node, expose: [7002], command: python3 -S /beacon.py b 7002}
  c: {<<: *node, expose: [7003], command: python3 -S /beacon.py c 7003}
  proxy: {<<: *node, restart: on-failure, command: python3 -S /beacon.py proxy}
volumes: {shared: {}}
END
  expect 0 "$tribunal" init --from-compose project/compose.yaml --services a,b,c
  cp client.py project
  sed -i "1i engine = \"$engine\"
    s/^services.*/role = [{name = 'db', services = ['a', 'b']}, {name = 'witness', services = ['c'], clients = false}]/" project/store.toml
  local run=("$tribunal" run --system project/store.toml --rate 5 --no-sensitivity) since path
  during isolate
  since=$EPOCHREALTIME
  beacons() { # beacons NODE PATTERN: the matching lines of its log that were sent during the partition
    awk -v since="$since" '$NF + 0 > since' "runs/run/latest/nodes/$1/log" | grep -E "^$2 "
  }
  has_many() { [ "$(beacons "$@" | wc -l)" -ge 20 ]; }
  # The paths work within the majority, and the isolated node has tried them.
  for path in multicast broadcast subnet proxy; do
    eventually has_many n1 "got $path c"
    eventually has_many n3 "got $path a"
  done
  since=$EPOCHREALTIME
  for node in n1 n2 n3; do eventually has_many $node sent; done
  ! beacons n2 'got \w+ [ac]' || fail "these beacons reached the isolated node"
  ! beacons n1 'got \w+ b' && ! beacons n3 'got \w+ b' || fail "these beacons left the isolated node"
  kill -TERM $pid
  wait $pid
  grep -q 'traffic could still pass through the shared volume /shared |' runs/run/latest/summary.md ||
    fail "the shared volume is not reported: $(cat runs/run/latest/summary.md)"
  # An interrupted run prints no summary, so this needs one that ends.
  "${run[@]}" --nemesis none --time-limit 1s >run.log 2>&1
  for file in run.log runs/run/latest/{summary.md,report.html}; do
    grep -q 'n1 = a, n2 = b, n3 = c' $file || fail "$file does not name the services"
  done
}

engine_failures() {
  is_harness_error() { # is_harness_error TEXT FILE…
    grep -q "lost control of the container of n[123] (\w*): $1" "${@:2}" || fail "the cause is not named: $(cat "${@:2}")"
    grep -q '"findings": *\[\]' runs/run/latest/report.json || fail "the store was blamed: $(cat "${@:2}")"
  }
  mkdir broken
  printf '#!/bin/sh\n[ "$1" != "$BROKEN" ] || { echo out of order >&2; exit 1; }\nexec %s "$@"\n' "$(command -v docker)" >broken/docker
  chmod +x broken/docker
  for failure in kill:start pause:unpause; do
    printf '[[steps]]\nfault = "%s"\ntarget = "n2"\nfor = "1s"\n' "${failure%:*}" >fault.toml
    BROKEN=${failure#*:} PATH=$PWD/broken:$PATH expect 4 "${run[@]}" --nemesis fault.toml --time-limit 5m
    is_harness_error "\`docker ${failure#*:}\` failed: out of order" out err
    is_clean || fail "left after a run: $(labeled)"
  done

  during isolate
  kill -9 "$(cat /run/docker.pid)" # the sandbox's own daemon
  wait $pid
  [ $? = 4 ] || fail "not a harness error: $(cat run.log)"
  is_harness_error '`docker version` failed' run.log
  exit 0
}

killed() {
  for fault in kill pause isolate; do
    during $fault
    began=${EPOCHREALTIME/./}
    kill -9 $pid
    eventually is_clean
    echo "$fault: everything was removed after $(((${EPOCHREALTIME/./} - began) / 1000)) ms"
  done
}

abandoned() {
  for cleaner in "doctor store.toml --op-timeout 5s" "run --system store.toml --nemesis none --time-limit 1s --min-ok 1"; do
    during pause
    kill -9 "$(pgrep -P $pid -f __janitor)" $pid
    wait $pid
    ! is_clean || fail "nothing was left to remove"
    expect 0 "$tribunal" $cleaner
    is_clean || fail "left after $cleaner: $(labeled)"
  done
}

rejected() {
  rejects() { # rejects TEXT COMMAND…
    expect 4 "${@:2}"
    grep -qF -- "$1" out err || fail "no \"$1\" in: $(cat out err)"
    is_clean || fail "something was started: $(labeled)"
  }
  rejects "names a remote engine" env DOCKER_HOST=tcp://127.0.0.1:1 "${run[@]}"
  expect 0 docker context create elsewhere --docker host=tcp://127.0.0.1:1
  rejects "context names a remote engine" env DOCKER_CONTEXT=elsewhere "${run[@]}"
  rejects "docker is not in PATH" env PATH=/nonexistent "${run[@]}"
  LC_ALL=C sed 's/"architecture": "a[mr][dm]64"/"architecture": "s390x"/; s,localhost/toy:1,localhost/toy:2,' toy.tar >foreign.tar
  expect 0 "$engine" load --input foreign.tar
  sed -i.own s/toy:1/toy:2/ compose.yaml
  rejects "is for s390x" "${run[@]}"
  sed 's/^  data:/  data: {external: true}/' compose.yaml.own >compose.yaml
  rejects "volumes.data is external" "${run[@]}"

  sed 's/^  second:/&\n    volumes_from: ["container:bystander"]/' compose.yaml.own >compose.yaml
  rejects 'remove `volumes_from`' "${run[@]}"

  # A shell would create the file.
  hostile='a b;$(touch touched).yaml'
  mv compose.yaml.own "$hostile"
  rm store.toml store.schema.json client.py
  expect 0 "$tribunal" init --from-compose "$hostile"
  cp "$tests/toy/client.py" .
  expect 0 "$tribunal" run --system store.toml --nemesis none --time-limit 1s --min-ok 1
  [ ! -e touched ] || fail "a file name reached a shell"
}

"$2"
[ "$("$engine" inspect --format '{{.State.Status}}' bystander)" = running ] || fail "another container was touched"
