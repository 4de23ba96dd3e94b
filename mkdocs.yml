# `mkdocs serve` previews the manual. CI runs `mkdocs build`, which fails on a broken link or a page missing from `nav`.
site_name: raftstorm
site_dir: build/site
strict: true
use_directory_urls: false  # so that the site also opens from disk
exclude_docs: |
  /mkdocs_hooks.py
  target/
  /findings/programs/
  __pycache__/
  results/

theme:
  name: readthedocs
  highlightjs: false  # it would be loaded from a CDN

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

markdown_extensions:
  - pymdownx.superfences
  - toc: {permalink: true}

hooks: [docs/mkdocs_hooks.py]

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          options:
            heading_level: 3
            show_root_heading: true
            show_source: false
            show_signature_annotations: true
            separate_signature: true
            members_order: source
            filters: ["!^_"]

nav:
  - index.md
  - guides/databases.md
  - guides/test-your-system.md
  - For Raft libraries:
      - guides/raft.md
      - guides/exploring.md
      - guides/raft-libraries.md
  - Guides:
      - guides/one-file.md
      - guides/forms.md
      - guides/client-programs.md
      - guides/topologies.md
      - guides/applications.md
      - guides/brokers.md
      - guides/live.md
      - guides/testing.md
      - guides/nightly.md
      - guides/serve.md
      - guides/checking.md
      - guides/adding-a-system.md
      - guides/plug-ins.md
  - Findings:
      - findings/README.md
      - beanstalkd: findings/beanstalkd/README.md
      - Celery: findings/celery/README.md
      - cowsql's Raft library: findings/cowsql/README.md
      - Dramatiq: findings/dramatiq/README.md
      - etcd: findings/etcd/README.md
      - etcd's Raft library: findings/etcd-raft/README.md
      - hashicorp/raft: findings/hashicorp-raft/README.md
      - MariaDB: findings/mariadb/README.md
      - MySQL: findings/mysql/README.md
      - NATS: findings/nats/README.md
      - Open vSwitch: findings/open-vswitch/README.md
      - OpenLDAP: findings/openldap/README.md
      - Patroni: findings/patroni/README.md
      - PostgreSQL: findings/postgresql/README.md
      - PySyncObj: findings/pysyncobj/README.md
      - RabbitMQ: findings/rabbitmq/README.md
      - raft-rs: findings/raft-rs/README.md
      - Redis and Valkey: findings/redis/README.md
      - rsyslog: findings/rsyslog/README.md
      - SeaweedFS: findings/seaweedfs/README.md
      - Vault: findings/vault/README.md
      - ZooKeeper: findings/zookeeper/README.md
  - Reference:
      - reference/cli.md
      - reference/api.md
      - reference/client.md
      - reference/compose.md
      - reference/running.md
      - reference/search.md
      - reference/replay.md
      - reference/nightly-reference.md
      - reference/live-commands.md
      - reference/backends.md
      - reference/faults.md
      - reference/schedules.md
      - reference/workloads.md
      - reference/transactions.md
      - reference/invariants.md
      - reference/scenarios.md
      - reference/causes.md
      - reference/database-clients.md
      - reference/built-in-systems.md
      - reference/history-files.md
      - reference/upgrading.md
  - glossary.md
  - Internals:
      - internals/architecture.md
      - internals/checkers.md
      - internals/how-faults-work.md
      - internals/simulation.md
      - internals/control-protocol.md
      - internals/node-protocol.md
      - internals/history-format.md
      - internals/trace-format.md
      - internals/storage-format.md
      - internals/client-protocol.md
      - internals/bugs.md
      - internals/dependencies.md
