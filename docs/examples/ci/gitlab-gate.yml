# Add this job to .gitlab-ci.yml. See `raftstorm docs nightly`.
gate:
  image: python:3.12-trixie
  services:
    - name: docker:28-dind
      alias: docker
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  interruptible: true
  timeout: 20m  # longer than the budget in gate.toml
  variables:
    GIT_DEPTH: 0  # the change is the difference from the target branch
    DOCKER_HOST: tcp://docker:2376
    DOCKER_TLS_CERTDIR: /certs
    DOCKER_TLS_VERIFY: "1"
    DOCKER_CERT_PATH: /certs/client
  script:
    - git fetch origin "$CI_MERGE_REQUEST_TARGET_BRANCH_NAME"
    - pip install "${RAFTSTORM_PACKAGE:?}"
    - raftstorm image build  # some changes need real nodes, and the budget is for testing them
    - raftstorm nightly gate.toml
  artifacts:
    when: always
    expire_in: 14 days
    paths:
      - results/nights/2*/*.*
      - results/nights/2*/failures
    reports:
      junit: results/nights/2*/junit.xml
      coverage_report:
        coverage_format: cobertura
        path: results/nights/2*/coverage.xml
