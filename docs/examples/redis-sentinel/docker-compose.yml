# Three machines, each with a Redis server and a Sentinel. Every write is synced to disk before it is acknowledged.
x-image: &image
  image: example-redis
  build: {context: ., args: ["BASE=${BASE:-debian:bookworm-slim}"]}
  volumes: [/data]

x-replica: &replica
  <<: *image
  depends_on: [redis1]
  environment:
    CONFIG: replicaof redis1 6379
    ARGS: &options --appendonly yes --appendfsync always --repl-diskless-sync-delay 0
  healthcheck:
    test: redis-cli role | grep -qx connected
    interval: 1s
    retries: 60

x-sentinel: &sentinel
  <<: *image
  depends_on:
    redis2: {condition: service_healthy}
    redis3: {condition: service_healthy}
  environment:
    ARGS: --sentinel
    CONFIG: |
      sentinel resolve-hostnames yes
      sentinel monitor main redis1 6379 2
      sentinel down-after-milliseconds main 500
      sentinel failover-timeout main 2000

services:
  redis1: {<<: *image, environment: {ARGS: *options}}
  redis2: *replica
  redis3: *replica
  sentinel1: {<<: *sentinel, network_mode: "service:redis1"}
  sentinel2: {<<: *sentinel, network_mode: "service:redis2"}
  sentinel3: {<<: *sentinel, network_mode: "service:redis3"}
