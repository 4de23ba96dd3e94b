iptables -I outbound -j NFLOG --nflog-group 92 --nflog-threshold 1 || exit 0
iptables -t mangle -A OUTPUT -d $resolver -p udp --dport 53 -j NFLOG --nflog-group 92 --nflog-threshold 1
mkdir -p ${LOG_DIRECTORY}
tcpdump -lnt --immediate-mode -Z root -i nflog:92 2>${LOG}.status |
    awk -W interactive '{to = /\? / ? $(NF - 1) : $4} !seen[to]++ {print to}' >${LOG} 2>&1 &
for _ in $(seq 200); do grep -qs 'listening on' ${LOG}.status && break; sleep 0.02; done
