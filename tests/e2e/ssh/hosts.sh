#!/usr/bin/env bash
# Usage: hosts.sh COMMAND…
#
# Runs a command, as root, beside three SSH hosts: db1, db2 and db3. Everything is in new namespaces: there is no route
# out, the machine's sysctls are read-only, and the keys and users exist only here. Everything ends with the command,
# whose exit code is returned.
#
# Each host has the users `ops`, who is root, and `guest`, who has no privileges and no access to /dev/net/tun and
# /dev/fuse. It has its own processes and network, and its own /run/users. The command finds these home directories under
# $HOSTS/dbN/users, the pid of its process 1 in $HOSTS/dbN/pid, and its link to the hosts' network as the device dbN.
set -eu
if [ $$ != 1 ]; then
  HOSTS=$(mktemp -d)
  trap 'rm -rf "$HOSTS"' EXIT
  HOSTS=$HOSTS setpriv --pdeathsig KILL unshare --net --mount --uts --ipc --pid --fork --kill-child --mount-proc "$0" "$@"
  exit
fi

mount --bind /proc/sys/net /proc/sys/net
mount --rbind /proc/sys /proc/sys
mount -o remount,bind,ro /proc/sys
mount -t tmpfs -o mode=755 run /run
mkdir -m 755 /run/sshd /run/users
ip link set lo up
ip link add hub type bridge
ip address add 192.0.2.254/24 dev hub
ip link set hub up

chmod 755 "$HOSTS"
mkdir -m 700 "$HOSTS/root" "$HOSTS/root/.ssh"
ssh-keygen -q -N '' -t ed25519 -f "$HOSTS/root/.ssh/id_ed25519"
ssh-keygen -q -N '' -t ed25519 -f "$HOSTS/host_key"
install -m 644 "$HOSTS/root/.ssh/id_ed25519.pub" "$HOSTS/authorized_keys"
echo "db1,db2,db3 $(cat "$HOSTS/host_key.pub")" >"$HOSTS/root/.ssh/known_hosts"
printf '%s\n' 'IdentityAgent none' 'Ciphers aes128-gcm@openssh.com' 'KexAlgorithms curve25519-sha256' >"$HOSTS/root/.ssh/config"
printf '%s\n' "HostKey $HOSTS/host_key" "AuthorizedKeysFile $HOSTS/authorized_keys" 'StrictModes no' 'PidFile none' \
  'UsePAM no' 'PasswordAuthentication no' >"$HOSTS/sshd_config"
printf '%s\n' "root:*:0:0::$HOSTS/root:/bin/sh" 'ops:*:0:0::/run/users/ops:/bin/sh' 'guest:*:4242:4242::/run/users/guest:/bin/sh' \
  'sshd:*:990:65534::/run/sshd:/bin/false' 'nobody:*:65534:65534::/nonexistent:/bin/false' >"$HOSTS/passwd"
# The name `stranger` has no known host key, and nothing has the address of `absent`.
printf '%s\n' '127.0.0.1 localhost' '192.0.2.1 db1 stranger' '192.0.2.2 db2' '192.0.2.3 db3' '192.0.2.9 absent' >"$HOSTS/hosts"
chmod 644 "$HOSTS/passwd" "$HOSTS/hosts"
mount --bind "$HOSTS/passwd" /etc/passwd
mount --bind "$HOSTS/hosts" /etc/hosts

# Prepares a host from the inside, and becomes its SSH server.
serve() {
  hostname "db$1"
  mount --bind "$HOSTS/db$1/users" /run/users
  for device in /dev/net/tun /dev/fuse; do
    [ -c "$device" ] || continue
    cp -a "$device" "/run/db$1-${device##*/}"
    chmod 600 "/run/db$1-${device##*/}"
    mount --bind "/run/db$1-${device##*/}" "$device"
  done
  mount --bind /proc/sys/net /proc/sys/net
  mount --rbind /proc/sys /proc/sys
  mount -o remount,bind,ro /proc/sys
  ip link set lo up
  ip link add eth0 type veth peer name "db$1" netns /run/hub
  ip address add "192.0.2.$1/24" dev eth0
  ip link set eth0 up
  # As process 1, this shell reaps orphans.
  /usr/sbin/sshd -D -f "$HOSTS/sshd_config" -E "$HOSTS/db$1/sshd.log" &
  wait
}
export -f serve

touch /run/hub
mount --bind /proc/self/ns/net /run/hub
for number in 1 2 3; do
  mkdir -p "$HOSTS/db$number/users/"{ops,guest}
  chown 4242:4242 "$HOSTS/db$number/users/guest"
  # The argument is expanded by the inner shell.
  # shellcheck disable=SC2016
  unshare --net --mount --uts --ipc --pid --fork --kill-child --mount-proc bash -ec 'serve "$1"' host $number &
  for _ in $(seq 600); do
    grep -qs listening "$HOSTS/db$number/sshd.log" && break
    kill -0 $!
    sleep 0.05
  done
  pgrep -P $! >"$HOSTS/db$number/pid"
  ip link set "db$number" master hub up
done
unset -f serve
"$@" && exit
