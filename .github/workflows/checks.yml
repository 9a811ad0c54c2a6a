# Runs parts of `.ci/run`, for the workflows CI and Nightly. Parts that use the same build belong in one job.
name: Checks
on:
  workflow_call:
    inputs:
      parts:
        description: Parts from `.ci/run --list`
        required: true
        type: string
      full:
        description: Whether this is the full tier, with four times as many random cases
        default: false
        type: boolean
permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.full && 350 || 90 }}
    env:
      # Knossos' histories are not part of this repository.
      TRIBUNAL_WAIVE: histories
      TRIBUNAL_THOROUGH: ${{ inputs.full && '1' || '0' }}
      PARTS: ${{ inputs.parts }}
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt && rustup default 1.100
      # The job `binary` has built it, so this only restores it.
      - uses: ./docs/guide/ci
        if: contains(inputs.parts, 'slow')
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ inputs.parts }}
          cache-on-failure: true
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache-dependency-path: tests/scripts/clients/go/go.sum
      - id: python
        uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-java@v6
        if: contains(inputs.parts, 'slow')
        with:
          distribution: temurin
          java-version: 25
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # The virtual environments in it link to one release of Python.
      - uses: actions/cache@v6
        with:
          path: ~/.cache/tribunal-peers
          key: peers-${{ inputs.parts }}-${{ steps.python.outputs.python-version }}-${{ hashFiles('.ci/peers.sh') }}
      - name: Prepare Ubuntu
        run: |
          # Some tests run as an ordinary user, whom AppArmor would deny user namespaces.
          sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
          # The package would start an etcd on port 2379, which the tests need.
          sudo systemctl mask etcd.service
          # The image has Podman, so .ci/peers.sh would not install its network helpers.
          sudo apt-get update -q && sudo apt-get install -y -q --no-install-recommends netavark aardvark-dns
      # Root can install packages, and run the SSH and container tests.
      - name: Run the checks
        run: |
          status=0
          for part in $PARTS; do
            binary=
            [ "$part" != slow ] || binary=$(command -v tribunal)
            sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" "TRIBUNAL=$binary" .ci/run "$part" || status=1
          done
          exit "$status"
      - name: Return the cached files to the runner's user
        if: always()
        run: |
          for directory in target ~/.cargo ~/.cache ~/go; do
            [ ! -d "$directory" ] || sudo chown -R "$USER" "$directory"
          done
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs-${{ inputs.parts }}
          path: target/ci/*.log
      - uses: actions/upload-artifact@v7
        if: contains(inputs.parts, 'e2e')
        with:
          name: book
          path: target/book
