#!/bin/sh
# Builds app.wasm, and first installs the dependencies into .venv if they changed.
# Run it in the directory of the project.
set -eu

if ! python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 10))' 2> /dev/null; then
    echo 'Python 3.10 or later with venv is needed: `brew install python`, `sudo apt install python3-venv`, or see https://www.python.org' >&2
    exit 127
fi

if ! cmp -s requirements.txt .venv/installed.txt; then
    python3 -m venv .venv
    .venv/bin/python -m pip install --quiet --disable-pip-version-check -r requirements.txt
    cp requirements.txt .venv/installed.txt
fi

# A copy, because the tool writes beside the sources, and `shoal dev` watches them.
rm -rf build
mkdir build
cp -R src tools build/
VIRTUAL_ENV="$PWD/.venv" .venv/bin/componentize-py --quiet --wit-path wit --world service \
    componentize component --python-path build/src --python-path build/tools --output build/app.wasm
mv build/app.wasm app.wasm
