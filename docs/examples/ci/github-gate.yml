# Copy this file to .github/workflows/gate.yml. See `raftstorm docs nightly`.
name: gate
on: pull_request

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: true
permissions:
  contents: read

jobs:
  gate:
    runs-on: ubuntu-latest
    timeout-minutes: 20  # longer than the budget in gate.toml
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0  # the change is the difference from the target branch
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      - run: pip install "${RAFTSTORM_PACKAGE:?}"
        env:
          RAFTSTORM_PACKAGE: ${{ vars.RAFTSTORM_PACKAGE }}
      - run: raftstorm image build  # some changes need real nodes, and the budget is for testing them
      - run: raftstorm nightly gate.toml
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: gate
          # A file at the top keeps the paths relative to the repository.
          path: |
            gate.toml
            results/nights/2*/*.*
            results/nights/2*/failures
          retention-days: 14
