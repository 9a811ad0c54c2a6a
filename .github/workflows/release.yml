# Publishes the archives and the container image for a version tag. See "Releases" in CONTRIBUTING.md.
name: Release
on:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read

jobs:
  archive:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - name: Check that Cargo.toml has this tag's version and this repository's address
        run: |
          actual=$(cargo metadata --no-deps --format-version 1 |
            jq -r '.packages[] | select(.name == "tribunal") | "v\(.version) \(.repository)"')
          diff <(echo "$actual") <(echo "$GITHUB_REF_NAME $GITHUB_SERVER_URL/$GITHUB_REPOSITORY")
      - run: .ci/release
      - name: Test the binary
        run: cd "target/distrib/tribunal-$(uname -m)-linux" && ./tribunal run
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: target/distrib/*.tar.gz*

  publish:
    needs: archive
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          path: distrib
          merge-multiple: true
      - name: Publish the container image
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for pair in x86_64:amd64 aarch64:arm64; do
            name=tribunal-${pair%:*}-linux
            tar -xzf "distrib/$name.tar.gz"
            docker buildx build --file docs/guide/ci/Containerfile --build-context "binary=$name" \
              --platform "linux/${pair#*:}" --tag "$image:$GITHUB_REF_NAME-${pair#*:}" --push .
          done
          docker buildx imagetools create --tag "$image:$GITHUB_REF_NAME" --tag "$image:latest" \
            "$image:$GITHUB_REF_NAME-amd64" "$image:$GITHUB_REF_NAME-arm64"
      - name: Publish the archives
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes distrib/*
