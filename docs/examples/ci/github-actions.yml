# Copy this file to .github/workflows/nightly.yml. See `raftstorm docs nightly`.
name: nightly
on:
  schedule:
    - cron: "17 22 * * *"
  workflow_dispatch:

concurrency: nightly  # each night builds on the previous one
permissions:
  contents: read

env:
  RAFTSTORM_PACKAGE: ${{ vars.RAFTSTORM_PACKAGE }}
  JOURNALS: |
    results/nights/2*/*.jsonl
    results/nights/2*/plan.json
    results/nights/2*/change.json
  # A file at the top keeps the paths relative to the repository.
  ARTIFACT: |
    nightly-commit.txt
    results/nights/2*/*.*
    results/nights/2*/failures

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2]  # one machine each
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0  # bisection needs the earlier commits
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      - name: Install raftstorm and the client's libraries
        run: |
          pip install "${RAFTSTORM_PACKAGE:?}"
          if [ -f raftstorm-requirements.txt ]; then pip install -r raftstorm-requirements.txt; fi
      - uses: actions/cache/restore@v5
        with:
          key: nights-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: nights-
          path: ${{ env.JOURNALS }}
      - name: Run this shard
        timeout-minutes: 330  # longer than the budget in night.toml, and short enough to leave time for the upload
        env:
          SHARD: ${{ matrix.shard }}/${{ strategy.job-total }}
          # Add the secrets that the compose file or the client needs:
          # DB_PASSWORD: ${{ secrets.DB_PASSWORD }}
        # Exit codes 1 and 2 are verdicts, which the next job reports for the whole night.
        run: |
          unset GITHUB_STEP_SUMMARY
          git rev-parse HEAD > nightly-commit.txt
          raftstorm nightly night.toml --shard "$SHARD" --seed "$GITHUB_RUN_NUMBER" || [ $? -le 2 ]
      - uses: actions/upload-artifact@v7
        if: ${{ always() }}
        with:
          name: shard-${{ matrix.shard }}
          path: ${{ env.ARTIFACT }}
          retention-days: 3
          overwrite: true

  report:
    needs: test
    if: ${{ !cancelled() }}
    runs-on: ubuntu-latest
    permissions:
      contents: read
      issues: write
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      - run: pip install "${RAFTSTORM_PACKAGE:?}"
      - uses: actions/cache/restore@v5
        with:
          key: nights-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: nights-
          path: ${{ env.JOURNALS }}
      - uses: actions/download-artifact@v8
        with:
          pattern: shard-*
          path: shards
      - run: |
          git rev-parse HEAD > nightly-commit.txt
          raftstorm nightly night.toml --merge shards
      - uses: actions/cache/save@v5
        if: ${{ !cancelled() }}
        with:
          key: nights-${{ github.run_id }}-${{ github.run_attempt }}
          path: ${{ env.JOURNALS }}
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: nightly
          path: ${{ env.ARTIFACT }}
          retention-days: 30
          overwrite: true
      - name: Open, update or close one issue per failure
        if: ${{ !cancelled() }}
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          RUN_URL: ${{ github.server_url }}/${{ github.repository }}/actions/runs/${{ github.run_id }}
        run: |
          shopt -s nullglob
          for file in results/nights/latest/issues/*/*.md; do
            number=$(gh issue list --state all --search "\"$(basename "$file" .md)\" in:title" \
              --json number --jq '.[0].number // empty')
            body="$(tail -n +3 "$file")"$'\n\n'"Summary and artifact: $RUN_URL"
            if [[ $file == */gone/* ]]; then
              if [ -n "$number" ]; then gh issue close "$number" --comment "$body"; fi
            elif [[ $file == */untested/* ]]; then
              if [ -n "$number" ]; then gh issue comment "$number" --body "$body"; fi
            elif [ -n "$number" ]; then
              gh issue comment "$number" --body "$body"
              gh issue reopen "$number"
            else
              gh issue create --title "$(sed -n '1s/^# //p' "$file")" --body "$body"
            fi
          done
