name: nightly
on:
  schedule:
    - cron: "0 22 * * *"
  workflow_dispatch:

jobs:
  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    env:
      RAFTSTORM_PACKAGE: ${{ vars.RAFTSTORM_PACKAGE }}
      CACHED: |
        results/nights/2*/journal.jsonl
        results/nights/2*/plan.json
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v5
        with:
          python-version: "3.12"
      - uses: actions/cache/restore@v4
        with:
          key: nights-${{ github.run_id }}
          restore-keys: nights-
          path: ${{ env.CACHED }}
      - run: pip install "${RAFTSTORM_PACKAGE:?}"
      - run: raftstorm nightly night.toml --budget 5h
      - uses: actions/cache/save@v4
        if: always()
        with:
          key: nights-${{ github.run_id }}
          path: ${{ env.CACHED }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: nightly
          retention-days: 30
          # Including night.toml keeps the paths relative to the repository.
          path: |
            night.toml
            results/nights/2*/index.html
            results/nights/2*/junit.xml
            results/nights/2*/summary.md
            results/nights/2*/failures
