# An application writes a log file, and syslog-ng ships it to an HTTP sink through a reliable disk buffer.
x-image: &image
  image: finding-syslog-ng
  build: {context: ../shared/unstable, args: ["BASE=${BASE:-debian:bookworm-slim}", PACKAGES=syslog-ng-core syslog-ng-mod-http]}

services:
  app:
    <<: *image
    command: python3 /ledger.py /logs/app.log
    volumes: ["logs:/logs", "../shared/ledger.py:/ledger.py:ro"]
    ports: ["9000"]
  shipper:
    <<: *image
    command: syslog-ng --foreground --stderr --no-caps --cfgfile /syslog-ng.conf --persist-file /data/persist
    environment: {RELIABLE: "${RELIABLE:-yes}", BATCH: "${BATCH:-1}"}
    volumes: [/data, "logs:/logs", "./syslog-ng.conf:/syslog-ng.conf:ro"]
    depends_on: [sink]
  sink:
    <<: *image
    command: python3 /ledger.py /data/ledger
    volumes: [/data, "../shared/ledger.py:/ledger.py:ro"]
    expose: [9000]

volumes: {logs: {}}
