# redis.yml or postgres.yml adds the store. The variables come from .env, which __main__.py writes for each case.
x-app: &app
  image: raftstorm-jobs-${CASE}
  build: {context: app, args: {BASE: "${BASE:-debian:bookworm-slim}", LIBRARY: "${LIBRARY}"}}
  restart: unless-stopped
  environment: {REQUEUE: "${REQUEUE:-yes}", TCP_TIMEOUTS: "${TCP_TIMEOUTS:-yes}"}

services:
  api:
    <<: *app
    command: python3 api.py
    expose: [8000]
  worker:
    <<: *app
    command: ${WORKER}
    stop_signal: ${STOP_SIGNAL:-SIGTERM}
  ledger:
    <<: *app
    command: python3 ledger.py
    expose: [9000]
