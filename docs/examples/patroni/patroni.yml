scope: example
restapi: {listen: "0.0.0.0:8008"}
etcd3: {hosts: "etcd1:2379,etcd2:2379,etcd3:2379"}
watchdog: {mode: "off"}
bootstrap:
  dcs:
    # Short timeouts fit more failovers into a run. Newer versions of Patroni than Debian 12's raise the ttl to 20.
    ttl: 6
    loop_wait: 1
    retry_timeout: 2
    postgresql:
      use_pg_rewind: true
      parameters: {shared_buffers: 32MB, wal_keep_size: 256MB}
  initdb: [data-checksums, no-sync]
  pg_hba: ["host replication all all md5", "host all all all md5"]
postgresql:
  listen: "0.0.0.0:5432"
  data_dir: /data/postgresql
  pgpass: /tmp/pgpass
  authentication:
    superuser: {username: postgres, password: example}
    replication: {username: replicator, password: example}
