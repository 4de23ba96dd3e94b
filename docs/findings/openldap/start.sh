# Configures "N-Way Multi-Provider" replication as the Administrator's Guide does, with short retries, and starts slapd.
set -eu
id=$(hostname | tr -dc 0-9)
{
    cat <<END
include /etc/ldap/schema/core.schema
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload syncprov
serverID $id
sizelimit unlimited
database mdb
maxsize 1073741824
suffix o=test
rootdn cn=admin,o=test
rootpw secret
directory /data
index objectClass,entryCSN,entryUUID,ou eq
END
    [ "${SYNC:-yes}" = yes ] || echo dbnosync
    for peer in 1 2 3; do
        [ $peer = "$id" ] || echo "syncrepl rid=$peer provider=ldap://ldap$peer searchbase=o=test type=refreshAndPersist
  bindmethod=simple binddn=cn=admin,o=test credentials=secret
  retry=\"1 +\" timeout=1 network-timeout=1 keepalive=2:2:1 tcp-user-timeout=4000"
    done
    cat <<END
multiprovider on
overlay syncprov
syncprov-checkpoint ${CHECKPOINT:-100} 10
syncprov-sessionlog 100
END
} > /tmp/slapd.conf
exec slapd -f /tmp/slapd.conf -h ldap:/// -d sync
