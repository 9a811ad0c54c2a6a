# Usage: start.sh DATA COMMAND... Runs the command with a /tmp of its own, in which DATA is /tmp/data.
# SeaweedFS puts sockets with fixed names into /tmp, through which two runs would reach each other.
set -eu
cd "$1"
shift
exec unshare --map-root-user --mount sh -c '
    mount -t tmpfs tmpfs /tmp && mkdir /tmp/data && mount --no-canonicalize --bind . /tmp/data && cd /tmp/data && exec "$@"
' sh "$@"
