# MariaDB Galera Cluster. Like MariaDB's systemd unit, a node recovers its position in the cluster's history before it
# starts. galera1 forms the cluster on its first start.
x-galera: &galera
  image: example-galera
  build: {context: ., args: ["BASE=${BASE:-debian:bookworm-slim}"]}
  command: sh -c 'if [ -e /data/grastate.dat ]; then start=$$(galera_recovery);
    elif [ $$HOSTNAME = galera1 ]; then start=--wsrep-new-cluster; fi;
    exec mariadbd --wsrep-node-address=$$(hostname -i) $$start'
  volumes: [/data, "./galera.cnf:/etc/mysql/my.cnf:ro"]
  expose: [3306]

services:
  galera1: {<<: *galera, hostname: galera1}
  galera2: {<<: *galera, hostname: galera2}
  galera3: {<<: *galera, hostname: galera3}
