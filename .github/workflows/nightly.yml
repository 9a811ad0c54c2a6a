# `.ci/run --full`, a check against the RustSec advisories, and the nightly campaign.
name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  # The action caches the optimized build, from which the other jobs restore it.
  binary:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - uses: ./docs/guide/ci

  checks:
    needs: binary
    strategy:
      fail-fast: false
      matrix:
        parts: [static, exhaustive, tests e2e slow]
    uses: ./.github/workflows/checks.yml
    with:
      parts: ${{ matrix.parts }}
      full: true

  # A new advisory can appear without any change here, so this does not gate changes.
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: cargo install --locked cargo-deny@0.19.0
      - run: cargo deny --locked --workspace check advisories

  campaign:
    needs: binary
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v7
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - uses: ./docs/guide/ci
        with:
          campaign: campaigns/nightly.toml
          block: ${{ github.run_number }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: campaign
          path: results
