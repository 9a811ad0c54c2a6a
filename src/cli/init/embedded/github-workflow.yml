# Runs a crash test every night. Move this file to .github/workflows/tribunal.yml, and replace OWNER with the owner of
# Tribunal's repository.
name: tribunal
on:
  workflow_dispatch:
  schedule:
    - cron: "0 1 * * *"
permissions:
  contents: read

jobs:
  crash-test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      # The volatile disk needs user namespaces.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - uses: OWNER/tribunal/docs/guide/ci@main
      - run: tribunal crash-test --system NAME/store.toml --time-limit 30m --runs-dir results
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: results
          path: results
