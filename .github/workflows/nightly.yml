# `.ci/run --full`, with a machine for each part, and a check of the dependencies against the RustSec advisories.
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
