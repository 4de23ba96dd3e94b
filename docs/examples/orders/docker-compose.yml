# An order service with an outbox, a worker that charges the orders, and a stub of the payment provider.
x-image: &image
  image: example-orders
  build: {context: app, args: ["BASE=${BASE:-debian:bookworm-slim}"]}

services:
  api:
    <<: *image
    command: python3 api.py
    deploy: {replicas: 2}
    expose: [8000]
    environment: {DATABASE_URL: "postgresql://db:5432", BROKER: "nats:4222"}
  worker:
    <<: *image
    command: python3 worker.py
    environment: {DATABASE_URL: "postgresql://db:5432", BROKER: "nats:4222", PAYMENTS: "payments:9000"}
  payments:
    <<: *image
    command: python3 payments.py
    expose: [9000]
    volumes: [/data]
  db:
    <<: *image
    command: postgres -D /data/postgresql -c listen_addresses=* -c shared_buffers=16MB
    stop_signal: SIGINT
    volumes: [/data]
  nats:
    <<: *image
    # Without a volume, a power failure only kills it. With one, it loses orders: NATS 2.9 acknowledges before it syncs.
    command: nats-server --jetstream --store_dir /data
