x-uses-store: &uses-store
  depends_on: {redis: {condition: service_healthy}}

services:
  api: *uses-store
  worker: *uses-store
  redis:
    image: raftstorm-jobs-${CASE}
    build: {context: app, args: {BASE: "${BASE:-debian:bookworm-slim}", LIBRARY: "${LIBRARY}"}}
    command: redis-server --dir /data --appendonly yes --appendfsync always --save "" --protected-mode no --tcp-keepalive 5
    volumes: [/data]
    healthcheck: {test: "redis-cli ping | grep -q PONG", interval: 500ms, retries: 120}
