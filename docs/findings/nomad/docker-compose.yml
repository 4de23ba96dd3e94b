# Three Nomad servers. They run no workloads, and contact nothing outside the cluster.
x-nomad: &nomad
  image: ${BASE:-debian:bookworm-slim}
  entrypoint: [sh, /start.sh]
  volumes: [/nomad/data, "./start.sh:/start.sh:ro", "../programs/nomad-1.11.3:/usr/bin/nomad:ro"]
  expose: [4646]

services:
  nomad1: *nomad
  nomad2: *nomad
  nomad3: *nomad
