# Finds kine in PATH, or else builds it with Go, once; that takes some minutes.
if found=$(command -v kine); then
    exec ln -sf "$found" kine
fi
[ -x kine ] && exit
if ! command -v go >/dev/null; then
    echo "kine is not in PATH, and there is no Go to build it with"
    exit 1
fi
echo "building kine"
CGO_ENABLED=1 GOBIN=$PWD/new go install github.com/k3s-io/kine@v0.17.6 && mv new/kine kine
