# Copy to .github/workflows/tribunal.yml, with the campaign files in campaigns/.
# Replace OWNER with the owner of Tribunal's repository.
name: tribunal
on:
  pull_request:
  schedule:
    - cron: "0 1 * * *"
permissions:
  contents: read

jobs:
  pull-request:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      # The private network and the volatile disk need user namespaces.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - uses: OWNER/tribunal/docs/guide/ci@main
      # Failures that the nightly campaign knows do not fail the pull request, unless they were fixed since.
      - uses: actions/cache/restore@v6
        with:
          path: baseline
          key: tribunal-baseline-${{ github.run_id }}
          restore-keys: tribunal-baseline-
      - run: tribunal campaign campaigns/pull-request.toml --baseline baseline --only-new --out results
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: results
          path: results

  # A violation does not fail its shard. The merge job gives the verdict.
  shard:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    steps:
      - uses: actions/checkout@v7
      # The private network and the volatile disk need user namespaces.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - uses: OWNER/tribunal/docs/guide/ci@main
      - run: >-
          tribunal campaign campaigns/nightly.toml --block "$GITHUB_RUN_NUMBER" --shard ${{ matrix.shard }}/4
          --budget 5h --fail-on harness --out results
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: shard-${{ matrix.shard }}
          path: results

  merge:
    if: always() && github.event_name == 'schedule'
    needs: shard
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: OWNER/tribunal/docs/guide/ci@main
      - uses: actions/download-artifact@v8
        with:
          pattern: shard-*
          path: shards
      # Last night's summary is the baseline for new failures.
      - uses: actions/cache/restore@v6
        with:
          path: baseline
          key: tribunal-baseline-${{ github.run_id }}
          restore-keys: tribunal-baseline-
      - run: tribunal merge shards/* --baseline baseline --out results
      - run: mkdir -p baseline && cp results/summary.json baseline/
        if: always()
      - uses: actions/cache/save@v6
        if: always()
        with:
          path: baseline
          key: tribunal-baseline-${{ github.run_id }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: results
          path: results
