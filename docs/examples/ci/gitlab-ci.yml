nightly:
  image: python:3.12
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule"
  timeout: 3h
  variables:
    GIT_DEPTH: 0
  cache:
    key: nights
    when: always
    paths:
      - results/nights/2*/journal.jsonl
      - results/nights/2*/plan.json
  script:
    - pip install "${RAFTSTORM_PACKAGE:?}"
    - raftstorm nightly night.toml --budget 2h30m
  artifacts:
    when: always
    expire_in: 30 days
    paths:
      - results/nights/2*/summary.md
      - results/nights/2*/index.html
      - results/nights/2*/failures
    reports:
      junit: results/nights/2*/junit.xml
