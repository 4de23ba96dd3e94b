# PostgreSQL with asynchronous replication. Patroni elects the primary through a lock in etcd.
x-image: &image
  image: example-patroni
  build: {context: ., args: ["BASE=${BASE:-debian:bookworm-slim}"]}
  volumes: [/data]

x-etcd: &etcd
  <<: *image
  command: sh -c 'exec etcd --name $$HOSTNAME --data-dir /data/etcd --advertise-client-urls http://$$HOSTNAME:2379
    --initial-advertise-peer-urls http://$$HOSTNAME:2380'
  environment:
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
  expose: [2379]

x-pg: &pg
  <<: *image
  command: sh -c 'PATRONI_NAME=$$HOSTNAME PATRONI_RESTAPI_CONNECT_ADDRESS=$$HOSTNAME:8008
    PATRONI_POSTGRESQL_CONNECT_ADDRESS=$$HOSTNAME:5432 exec patroni /etc/patroni.yml'
  depends_on: [etcd1, etcd2, etcd3]
  volumes: [/data, "./patroni.yml:/etc/patroni.yml:ro"]
  expose: [5432]

services:
  etcd1: {<<: *etcd, hostname: etcd1}
  etcd2: {<<: *etcd, hostname: etcd2}
  etcd3: {<<: *etcd, hostname: etcd3}
  pg1: {<<: *pg, hostname: pg1}
  pg2: {<<: *pg, hostname: pg2}
  pg3: {<<: *pg, hostname: pg3}
