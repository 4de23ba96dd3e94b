x-etcd: &etcd
  build:
    context: ../etcd
    args:
      BASE: ${BASE:-debian:bookworm-slim}
  restart: always
  volumes: [/data]
  ports: ["127.0.0.1::2379"]
  environment:
    ETCD_DATA_DIR: /data/etcd
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380

services:
  etcd1:
    <<: *etcd
    command: --name etcd1 --advertise-client-urls http://etcd1:2379 --initial-advertise-peer-urls http://etcd1:2380
  etcd2:
    <<: *etcd
    command: --name etcd2 --advertise-client-urls http://etcd2:2379 --initial-advertise-peer-urls http://etcd2:2380
  etcd3:
    <<: *etcd
    command: --name etcd3 --advertise-client-urls http://etcd3:2379 --initial-advertise-peer-urls http://etcd3:2380
  client:
    build: {context: ., args: ["BASE=${BASE:-debian:bookworm-slim}"]}
    command: etcd1:2379 etcd2:2379 etcd3:2379
