name: ci
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  readme:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.15"]  # the oldest and the newest version in pyproject.toml
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
      - name: Run the README's commands as an ordinary user
        run: |
          python3 -m venv .venv && . .venv/bin/activate && pip install -q -e . && raftstorm run || exit
          pip install -q -c .ci/constraints.txt -e '.[test]' && pytest

  ci:
    runs-on: ubuntu-latest
    timeout-minutes: ${{ github.event_name == 'schedule' && 360 || 60 }}
    # .ci/run installs Debian's packages, some of which Ubuntu lacks. The container shares the runner's network and
    # processes, so that the tests reach the ports and the containers that they start.
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0  # some tests compare with earlier releases
      - name: Run .ci/run on Debian 12, and .ci/nightly on the schedule
        run: |
          docker run --rm --privileged --network host --pid host --env CI=true --env GITHUB_EVENT_NAME --workdir "$PWD" \
            --volume "$PWD:$PWD" --volume /tmp:/tmp --volume /var/run/docker.sock:/var/run/docker.sock \
            debian:bookworm bash -ec '
              apt-get -qq update
              apt-get -qq install --no-install-recommends ca-certificates docker.io git procps python3-venv > /dev/null
              git config --global --add safe.directory "$PWD"
              bash .ci/run
              if [ "$GITHUB_EVENT_NAME" = schedule ]; then bash .ci/nightly; fi'
