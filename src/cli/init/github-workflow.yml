# Searches for bugs every night. Move this file to .github/workflows/tribunal.yml, and replace OWNER with the owner of
# Tribunal's repository.
name: tribunal
on:
  workflow_dispatch:
  schedule:
    - cron: "0 1 * * *"
permissions:
  contents: read

jobs:
  search:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      # The private network and the volatile disk need user namespaces.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - uses: OWNER/tribunal/docs/guide/ci@main
      # Last night's summary is the baseline for new failures.
      - uses: actions/cache/restore@v6
        with:
          path: baseline
          key: tribunal-search-${{ github.run_id }}
          restore-keys: tribunal-search-
      - run: tribunal search --system NAME/store.toml --budget 30m --baseline baseline --out results
      - run: mkdir -p baseline && cp results/summary.json baseline/
        if: always()
      - uses: actions/cache/save@v6
        if: always()
        with:
          path: baseline
          key: tribunal-search-${{ github.run_id }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: results
          path: results
