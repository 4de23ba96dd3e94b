# A PostgreSQL primary, pg1, and a synchronous standby. There is no failover.
x-pg: &pg
  image: example-patroni  # only its PostgreSQL is used
  build: {context: ../patroni, args: ["BASE=${BASE:-debian:bookworm-slim}"]}
  environment: {PGDATA: /data/postgresql}
  volumes: [/data]
  expose: [5432]

services:
  pg1:
    <<: *pg
    command: sh -c '[ -d $$PGDATA ] || {
      initdb --no-sync && printf "host %s all all trust\n" all replication >> $$PGDATA/pg_hba.conf; };
      exec postgres -c listen_addresses=0.0.0.0 -c synchronous_standby_names=walreceiver'
  pg2:
    <<: *pg
    command: sh -c 'until [ -d $$PGDATA ] || pg_basebackup -h pg1 -D $$PGDATA -R --checkpoint=fast --no-sync;
      do sleep 1; done; exec postgres -c listen_addresses=0.0.0.0'
