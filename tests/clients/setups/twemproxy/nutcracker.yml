cache:
  listen: 0.0.0.0:22121
  hash_tag: "{}"
  distribution: ketama
  redis: true
  servers:
    - redis1:6379:1
    - redis2:6379:1
