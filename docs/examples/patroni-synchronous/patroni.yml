scope: example
restapi: {listen: "0.0.0.0:8008"}
etcd3: {hosts: "etcd1:2379,etcd2:2379,etcd3:2379"}
watchdog: {mode: "off"}
bootstrap:
  dcs:
    # These are the shortest timeouts that Patroni 4 accepts.
    ttl: 20
    loop_wait: 1
    retry_timeout: 3
    primary_start_timeout: 0  # fail over as soon as PostgreSQL crashes
    synchronous_mode_strict: true
    postgresql:
      use_pg_rewind: true
      parameters: {shared_buffers: 32MB, wal_keep_size: 256MB, deadlock_timeout: 50ms}
  initdb: [data-checksums, no-sync]
  pg_hba: ["host replication all all scram-sha-256", "host all all all trust"]
postgresql:
  listen: "0.0.0.0:5432"
  data_dir: /data/postgresql
  pgpass: /tmp/pgpass
  authentication:
    superuser: {username: postgres, password: example}
    replication: {username: replicator, password: example}
