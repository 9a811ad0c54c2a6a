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
        # `.ci/run --list` shows the steps of each group.
        group: [static, tests, simulations, clusters, e2e]
    name: ${{ matrix.group }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      # Knossos' histories are not part of this repository.
      TRIBUNAL_WAIVE: histories
      TRIBUNAL_THOROUGH: 1
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.95 --profile minimal --component clippy,rustfmt && rustup default 1.95
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.group }}
          cache-on-failure: true
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache-dependency-path: .ci/clients/go/go.sum
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # The simulations install nothing, and must not save an empty cache.
      - uses: actions/cache@v4
        if: matrix.group != 'simulations'
        with:
          path: ~/.cache/tribunal-peers
          key: peers-${{ runner.os }}-${{ hashFiles('.ci/peers.sh') }}
      - name: Prepare Ubuntu
        run: |
          # Some tests run as an ordinary user, whom AppArmor would deny user namespaces.
          sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
          # The package would start an etcd on port 2379, which the tests need.
          sudo systemctl mask etcd.service
          # The image has Podman, so .ci/peers.sh would not install its network helpers.
          sudo apt-get update -q && sudo apt-get install -y -q --no-install-recommends netavark aardvark-dns
      # Root can install packages, and run the SSH and container tests.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run "@${{ matrix.group }}"
      - name: Return the cached files to the runner's user
        if: always()
        run: |
          for directory in target ~/.cargo ~/.cache ~/go; do
            [ ! -d "$directory" ] || sudo chown -R "$USER" "$directory"
          done
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ matrix.group }}
          path: target/ci
