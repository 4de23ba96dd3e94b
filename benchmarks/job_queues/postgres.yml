x-uses-store: &uses-store
  depends_on: {postgres: {condition: service_healthy}}

services:
  api: *uses-store
  worker: *uses-store
  postgres:
    image: raftstorm-jobs-${CASE}
    build: {context: app, args: {BASE: "${BASE:-debian:bookworm-slim}", LIBRARY: "${LIBRARY}"}}
    command: >-
      postgres -D /data/postgresql -c listen_addresses=* -c shared_buffers=16MB
      -c tcp_keepalives_idle=3 -c tcp_keepalives_interval=1 -c tcp_user_timeout=6000
    stop_signal: SIGINT
    volumes: [/data]
    healthcheck: {test: "pg_isready -h 127.0.0.1", interval: 500ms, retries: 120}
