# PgBouncer in front of a publisher, whose changes a subscriber applies once each and in commit order.
x-image: &image
  image: finding-postgres
  build: {context: ../../shared/unstable, args: ["BASE=${BASE:-debian:bookworm-slim}", PACKAGES=postgresql-18 pgbouncer]}
  user: postgres
x-postgres: &postgres
  <<: *image
  environment: {PGDATA: /data/pg, PATH: "/usr/lib/postgresql/18/bin:/usr/bin"}
  command: sh -c '[ -d $$PGDATA ] || { initdb -E UTF8 --no-sync --wal-segsize=1 && echo host all all all trust >> $$PGDATA/pg_hba.conf; };
    exec postgres -c listen_addresses=0.0.0.0 -c wal_level=logical -c synchronous_commit=${COMMIT:-on}
    -c wal_sender_timeout=3s -c wal_receiver_timeout=3s -c wal_receiver_status_interval=1s
    -c wal_retrieve_retry_interval=500ms -c min_wal_size=2MB -c max_wal_size=2MB -c checkpoint_timeout=30s'
  stop_signal: SIGINT
  volumes: [/data]
  expose: [5432]

services:
  pool:
    <<: *image
    command: /usr/sbin/pgbouncer /pgbouncer.ini
    stop_signal: SIGINT
    volumes: ["./pgbouncer.ini:/pgbouncer.ini:ro"]
    ports: ["6432"]
    depends_on: [publisher]
  publisher: *postgres
  subscriber:
    <<: *postgres
    depends_on: [publisher]
