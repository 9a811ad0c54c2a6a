#!/bin/sh
# Usage: install.sh RELEASE_URL SOURCE_DIRECTORY PREFIX
#
# Installs PREFIX/bin/tribunal from the release archive at RELEASE_URL. If there is no archive for this machine, it builds
# the source in SOURCE_DIRECTORY instead. An archive with a wrong or missing checksum is an error.
set -eu
url=$1 source=$2 prefix=$3
name=tribunal-$(uname -m)-linux
download=$(mktemp -d)
trap 'rm -rf "$download"' EXIT

fetch() {
  curl --fail --location --silent --show-error --retry 3 --max-time 300 --output "$download/$1" --url "$url/$1"
}

if fetch "$name.tar.gz"; then
  fetch "$name.tar.gz.sha256"
  (cd "$download" && sha256sum --check --quiet "$name.tar.gz.sha256" && tar -xzf "$name.tar.gz")
  install -D "$download/$name/tribunal" "$prefix/bin/tribunal"
else
  echo "There is no $name.tar.gz at $url. Building from source, which takes many minutes." >&2
  cargo install --locked --path "$source" --root "$prefix"
fi
