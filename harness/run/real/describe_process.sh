echo "Process $pid: $(tr '\0' ' ' < /proc/$pid/cmdline)"
for task in /proc/$pid/task/*; do
    read -r stat < $task/stat; read -r call < $task/wchan; state=${stat##*) }
    echo "  thread ${stat%) *}), state ${state%% *}, kernel function $call"
done
echo "  TCP sockets (state, unread bytes, unacknowledged bytes, local address, peer):"
ss -Htanp | grep -F "pid=$pid," | sed 's/ *users:.*//; s/^/    /'
