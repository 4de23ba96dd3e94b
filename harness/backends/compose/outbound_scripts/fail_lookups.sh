port=$(printf %s "$1" | python3 -IS -)
iptables-restore --noflush <<END || true
*nat
:lookups -
-A OUTPUT -p udp --dport 53 ! -d 127.0.0.0/8 -j lookups
-A lookups -p udp ! -d $subnet -j DNAT --to-destination ${RESOLVER_ADDRESS}:$port
COMMIT
END
