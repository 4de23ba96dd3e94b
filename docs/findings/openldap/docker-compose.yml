# Three OpenLDAP providers that replicate to each other. Each accepts writes, and resynchronizes after any downtime.
x-ldap: &ldap
  image: finding-openldap
  build: {context: ../shared/unstable, args: ["BASE=${BASE:-debian:bookworm-slim}", PACKAGES=slapd]}
  command: sh /start.sh
  ulimits: {nofile: 1024}
  volumes: [/data, "./start.sh:/start.sh:ro"]
  expose: [389]

services:
  ldap1: {<<: *ldap, hostname: ldap1}
  ldap2: {<<: *ldap, hostname: ldap2}
  ldap3: {<<: *ldap, hostname: ldap3}
