name: CI
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  checks:
    strategy:
      fail-fast: false
      matrix:
        parts: [static, tests e2e]
    uses: ./.github/workflows/checks.yml
    with:
      parts: ${{ matrix.parts }}

  campaign:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - uses: ./docs/guide/ci
        with:
          campaign: campaigns/pull-request.toml
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: campaign
          path: results
