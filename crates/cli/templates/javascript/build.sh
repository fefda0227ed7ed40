#!/bin/sh
# Builds app.wasm, and first installs the dependencies if they changed.
# Run it in the directory of the project.
set -eu

if ! command -v npm > /dev/null || ! node -e 'process.exit(parseInt(process.versions.node) < 20 ? 1 : 0)'; then
    echo 'Node.js 20 or later with npm is needed: `brew install node`, `sudo apt install nodejs npm`, or see https://nodejs.org' >&2
    exit 127
fi

wanted() {
    cat package.json package-lock.json 2> /dev/null | cksum
}
if [ "$(wanted)" != "$(cat node_modules/.installed 2> /dev/null)" ]; then
    npm install --include=dev --no-audit --no-fund
    wanted > node_modules/.installed
fi
exec npm run --silent build
