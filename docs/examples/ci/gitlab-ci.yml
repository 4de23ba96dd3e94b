# Add this job to .gitlab-ci.yml, and create a pipeline schedule. See `raftstorm docs nightly`.
nightly:
  image: python:3.12-trixie
  services:
    - name: docker:28-dind
      alias: docker
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule"
  resource_group: nightly  # each night builds on the previous one
  timeout: 3h  # longer than the budget in night.toml
  variables:  # secrets go into masked CI/CD variables, which the compose file and the client see
    GIT_DEPTH: 0  # bisection needs the earlier commits
    DOCKER_HOST: tcp://docker:2376
    DOCKER_TLS_CERTDIR: /certs
    DOCKER_TLS_VERIFY: "1"
    DOCKER_CERT_PATH: /certs/client
  cache:  # without a distributed cache, each runner has its own: use `tags` to stay on one
    key: nights
    when: always
    paths:
      - results/nights/2*/*.jsonl
      - results/nights/2*/plan.json
      - results/nights/2*/change.json
  script:
    - apt-get update && apt-get install -y --no-install-recommends docker-cli docker-buildx docker-compose glab
    - pip install "${RAFTSTORM_PACKAGE:?}"
    - if [ -f raftstorm-requirements.txt ]; then pip install -r raftstorm-requirements.txt; fi
    - raftstorm nightly night.toml
  after_script:
    # Opens, updates or closes one issue per failure, if GITLAB_TOKEN holds an access token with the scope "api".
    - |
      export GITLAB_HOST="$CI_SERVER_URL"
      for file in results/nights/latest/issues/*/*.md; do
        if [ ! -f "$file" ] || [ -z "$GITLAB_TOKEN" ]; then break; fi
        found=$(glab issue list --all --in title --search "$(basename "$file" .md)" --output-format ids) || break
        number=$(echo "$found" | sed -n '/^[0-9][0-9]*$/{p;q}')
        body=$(tail -n +3 "$file"; printf '\nSummary and artifact: %s' "$CI_JOB_URL")
        state=$(basename "$(dirname "$file")")
        if [ "$state" = gone ]; then
          if [ -n "$number" ]; then glab issue note "$number" --message "$body" && glab issue close "$number"; fi
        elif [ "$state" = untested ]; then
          if [ -n "$number" ]; then glab issue note "$number" --message "$body"; fi
        elif [ -n "$number" ]; then
          glab issue note "$number" --message "$body" && glab issue reopen "$number"
        else
          glab issue create --yes --title "$(sed -n '1s/^# //p' "$file")" --description "$body"
        fi
      done
  artifacts:
    when: always
    expire_in: 30 days
    paths:
      - results/nights/2*/*.*
      - results/nights/2*/failures
    reports:
      junit: results/nights/2*/junit.xml
