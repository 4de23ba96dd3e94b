echo "machine=$(uname -m)"
echo "kernel=$(uname -s)"
echo "uid=$(id -u)"
echo "home=$HOME"
echo "ports=$(cat /proc/sys/net/ipv4/ip_local_port_range)"
python3 -S -E -c 'import sys; print("python=%d.%d" % sys.version_info[:2])' 2>/dev/null
