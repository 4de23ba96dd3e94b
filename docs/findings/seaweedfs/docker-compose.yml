# SeaweedFS with two copies of each file. The client writes with fsync=true.
x-weed: &weed
  image: ${BASE:-debian:bookworm-slim}
  entrypoint: [weed, -logtostderr]
  volumes: [/data, "../programs/weed-4.18:/usr/bin/weed:ro"]

services:
  master:
    <<: *weed
    command: master -ip=master -ip.bind=0.0.0.0 -mdir=/data -peers=none -defaultReplication=001 -volumeSizeLimitMB=64 -telemetry=false
    expose: [9333]
  volume1: &volume
    <<: *weed
    command: volume -ip.bind=0.0.0.0 -dir=/data -max=100 -master=master:9333
    expose: [8080]
  volume2: *volume
  filer:
    <<: *weed
    command: filer -ip=filer -ip.bind=0.0.0.0 -defaultStoreDir=/data -master=master:9333
    ports: ["8888"]
    depends_on: [master, volume1, volume2]
