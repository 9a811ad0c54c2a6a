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
      - uses: actions/checkout@v7
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - uses: ./docs/guide/ci
        with:
          campaign: campaigns/pull-request.toml
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: campaign
          path: results
