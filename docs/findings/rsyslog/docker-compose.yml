# rsyslog receives messages by RELP, stores them in a synced disk queue, and forwards them by RELP.
x-image: &image
  image: finding-rsyslog
  build: {context: ../shared/unstable, args: ["BASE=${BASE:-debian:bookworm-slim}", PACKAGES=rsyslog rsyslog-relp]}

services:
  relay:
    <<: *image
    command: rsyslogd -n -iNONE -f /relay.conf
    volumes: [/data, "./relay.conf:/relay.conf:ro"]
    ports: ["2514"]
    depends_on: [sink]
  sink:
    <<: *image
    command: python3 /ledger.py /data/ledger
    volumes: [/data, "../shared/ledger.py:/ledger.py:ro"]
    expose: [2514, 9000]
