# Makes the stream of three replicas, unless it is there, and prints the node that leads it, as the node at this HOST and PORT knows.
exec 3<>"/dev/tcp/$1/$2" || exit 1
stream='{"name":"T","subjects":["t.*"],"num_replicas":3}'
printf 'CONNECT {"verbose":false}\r\nSUB stream.%s 1\r\n' $$ >&3
printf 'PUB $JS.API.STREAM.CREATE.T made %s\r\n%s\r\n' ${#stream} "$stream" >&3
printf 'PUB $JS.API.STREAM.INFO.T stream.%s 0\r\n\r\n' $$ >&3
# The first name in the description of the stream's own cluster.
leader=$(grep -a -m 1 'stream_info_response' <&3 | grep -o '"leader":"[^"]*"' | head -n 1 | cut -d '"' -f 4)
[ -n "$leader" ] && echo "$leader"
