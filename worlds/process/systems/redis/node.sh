# Starts a node, says whether it is ready, and who leads.
case $1 in
start)
    name=$2 data=$3 host=$4 sentinel=$5 port=$6 first=$7
    if [ ! -e "$data/started" ]; then
        [ "$name" = n1 ] || echo "replicaof $first $port" >>"$data/redis.conf"
    fi
    redis-server "$data/redis.conf" &
    # A sentinel asks for replicas every ten seconds and never fails over to one that it does not know, so it comes last.
    until [ -e "$data/started" ]; do
        redis-cli -h "$host" -p "$port" info replication | grep -q 'master_link_status:up\|connected_slaves:2' && touch "$data/started"
        sleep 0.1
    done
    redis-sentinel "$data/sentinel.conf" &
    wait
    ;;
ready)
    known=$(redis-cli -h "$2" -p "$3" sentinel master m) || exit 1
    [ "$(echo "$known" | grep -A1 -x 'num-slaves\|num-other-sentinels' | grep -c -x 2)" = 2 ]
    ;;
leader)
    master=$(redis-cli -h "$2" -p "$3" sentinel get-master-addr-by-name m | head -n 1)
    echo "$4" | tr , '\n' | grep "=$master:" | cut -d= -f1
    ;;
esac
