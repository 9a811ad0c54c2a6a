# `.ci/run --full`, with a machine for each part, a check against the RustSec advisories, and the nightly campaign.
name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  checks:
    strategy:
      fail-fast: false
      matrix:
        part: [static, tests, e2e, exhaustive, slow]
    uses: ./.github/workflows/checks.yml
    with:
      part: ${{ matrix.part }}
      full: true

  # A new advisory can appear without any change here, so this does not gate changes.
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: cargo install --locked cargo-deny@0.19.0
      - run: cargo deny --locked --workspace check advisories

  campaign:
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - uses: ./docs/guide/ci
        with:
          campaign: campaigns/nightly.toml
          block: ${{ github.run_number }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: campaign
          path: results
