# Says whether a node serves (`ready HOST PORT`), or prints its name if it leads (`leader HOST PORT NAME`).
exec 3<>"/dev/tcp/$2/$3" || exit 1
echo mntr >&3
state=$(grep zk_server_state <&3)
case $1-${state##*[[:space:]]} in
ready-leader | ready-follower) ;;
leader-leader) echo "$4" ;;
leader-follower) ;;
*) exit 1 ;;
esac
