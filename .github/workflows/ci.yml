name: ci
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # .ci/run installs Debian's packages, some of which Ubuntu lacks. The container shares the runner's network and
    # processes, so that the tests reach the ports and the containers that they start.
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0  # some tests compare with earlier releases
      - name: Run .ci/run on Debian 12
        run: |
          docker run --rm --privileged --network host --pid host --env CI=true --workdir "$PWD" \
            --volume "$PWD:$PWD" --volume /tmp:/tmp --volume /var/run/docker.sock:/var/run/docker.sock \
            debian:bookworm bash -c '
              apt-get -qq update
              apt-get -qq install --no-install-recommends ca-certificates docker.io git procps python3-venv > /dev/null
              git config --global --add safe.directory "$PWD"
              exec bash .ci/run'
