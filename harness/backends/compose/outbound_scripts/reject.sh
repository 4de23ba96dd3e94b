set -e
gateway=$(ip route | awk '$1 == "default" {print $3}') subnet=$(ip route | awk '/scope link/ {print $1; exit}')
iptables-restore --noflush <<END
*filter
:outbound -
-A OUTPUT ! -o lo -m conntrack --ctdir ORIGINAL -d $gateway -j outbound
-A OUTPUT ! -o lo -m conntrack --ctdir ORIGINAL ! -d $subnet -m addrtype --dst-type UNICAST -j outbound
-A outbound -p tcp -j REJECT --reject-with tcp-reset
-A outbound -j REJECT
COMMIT
END
resolver=127.0.0.11
if grep -qxF "nameserver $gateway" /etc/resolv.conf; then
    resolver=$gateway
    for protocol in udp tcp; do iptables -I outbound -d $resolver -p $protocol --dport 53 -j RETURN; done
fi
if grep -qsv ' lo$' /proc/net/if_inet6; then ip6tables-restore --noflush <<END
*filter
:outbound -
-A OUTPUT ! -o lo -m conntrack --ctdir ORIGINAL -m addrtype --dst-type UNICAST -j outbound
$(ip -6 route | awk '$1 == "default" {print "-A outbound -d " $3 " ! -p ipv6-icmp -j REJECT"}')
$(ip -6 route | awk '$1 != "default" && !/ via / {print "-A outbound -d " $1 " -j RETURN"}')
-A outbound -p tcp -j REJECT --reject-with tcp-reset
-A outbound -j REJECT
COMMIT
END
fi
