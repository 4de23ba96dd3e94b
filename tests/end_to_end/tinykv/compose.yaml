x-server: &server
  image: IMAGE
  entrypoint: [python3, /server.py]
  expose: [7000]
  environment:
    SNAPSHOT_EVERY: ${SNAPSHOT_EVERY:-100000}
  volumes: [/data, "./server.py:/server.py:ro"]
services:
  kv1: {<<: *server, command: [kv1, kv1, kv2, kv3]}
  kv2: {<<: *server, command: [kv2, kv1, kv2, kv3]}
  kv3: {<<: *server, command: [kv3, kv1, kv2, kv3]}
