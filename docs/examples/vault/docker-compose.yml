# Vault with integrated storage. system.py initializes and unseals it. VAULT_SERVER is the path of a vault executable.
# To see the deposed leader's stale reads, run this here:
#   raftstorm run --compose docker-compose.yml --system system.py --rate 60 --time-limit 45 \
#     --schedule ../../findings/vault/two-failovers.toml
x-vault: &vault
  image: ${BASE:-debian:bookworm-slim}
  command: sh -c 'VAULT_RAFT_NODE_ID=$$HOSTNAME VAULT_API_ADDR=http://$$HOSTNAME:8200
    VAULT_CLUSTER_ADDR=https://$$HOSTNAME:8201 exec vault server -config /etc/vault.hcl'
  volumes:
    - /vault/file
    - ./vault.hcl:/etc/vault.hcl:ro
    - ${VAULT_SERVER:-../../findings/programs/vault-2.0.1}:/usr/local/bin/vault:ro
  expose: [8200]

services:
  vault1: {<<: *vault, hostname: vault1}
  vault2: {<<: *vault, hostname: vault2}
  vault3: {<<: *vault, hostname: vault3}
