# Three shards, each with a primary and a replica. Every write is synced to disk before it is acknowledged.
x-image: &image
  image: example-valkey
  build: {context: ., args: ["BASE=${BASE:-debian:bookworm-slim}"]}

x-node: &node
  <<: *image
  command: >
    valkey-server --cluster-enabled yes --cluster-node-timeout 2000 --protected-mode no
    --appendonly ${APPENDONLY:-yes} --appendfsync always --save "" --repl-diskless-sync-delay 0
  volumes: [/data]
  healthcheck: {test: valkey-cli ping, interval: 1s, retries: 30}

services:
  valkey-1: *node
  valkey-2: *node
  valkey-3: *node
  valkey-4: *node
  valkey-5: *node
  valkey-6: *node
  cluster-init:
    <<: *image
    command: >
      valkey-cli --cluster create --cluster-replicas 1 --cluster-yes
      valkey-1:6379 valkey-2:6379 valkey-3:6379 valkey-4:6379 valkey-5:6379 valkey-6:6379
    depends_on:
      valkey-1: &healthy {condition: service_healthy}
      valkey-2: *healthy
      valkey-3: *healthy
      valkey-4: *healthy
      valkey-5: *healthy
      valkey-6: *healthy
