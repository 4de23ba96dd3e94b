# NATS JetStream, which syncs every write. NATS_SERVER is the path of a nats-server executable, 2.10 or later.
x-nats: &nats
  image: ${BASE:-debian:bookworm-slim}
  command: nats-server --config /etc/nats.conf
  volumes:
    - /data
    - ./nats.conf:/etc/nats.conf:ro
    - ${NATS_SERVER:-../../findings/programs/nats-server-2.10.27}:/usr/local/bin/nats-server:ro
  expose: [4222]

services:
  nats1: {<<: *nats, hostname: nats1}
  nats2: {<<: *nats, hostname: nats2}
  nats3: {<<: *nats, hostname: nats3}
