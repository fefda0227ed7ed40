#!/bin/sh
# Builds app.wasm, and first installs jco, which turns the module of the Go compiler into a component.
# Run it in the directory of the project.
set -eu

minor=$(go env GOVERSION 2> /dev/null || echo go1.0)
minor=${minor#*go1.}
if [ "${minor%%[!0-9]*}" -lt 24 ]; then
    echo 'Go 1.24 or later is needed: `brew install go`, `sudo snap install go --classic`, or see https://go.dev/dl' >&2
    exit 127
fi
if ! command -v npm > /dev/null || ! node -e 'process.exit(parseInt(process.versions.node) < 20 ? 1 : 0)'; then
    echo 'Node.js 20 or later with npm is needed: `brew install node`, `sudo apt install nodejs npm`, or see https://nodejs.org' >&2
    exit 127
fi

if ! cmp -s tools/package.json tools/node_modules/.installed; then
    (cd tools && npm install --ignore-scripts --no-audit --no-fund)
    cp tools/package.json tools/node_modules/.installed
fi

GOOS=wasip1 GOARCH=wasm go build -buildmode=c-shared -trimpath -buildvcs=false -o build/module.wasm ./src
node tools/link.mjs
mv build/app.wasm app.wasm
