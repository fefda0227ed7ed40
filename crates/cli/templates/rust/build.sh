#!/bin/sh
# Builds the component. rustup installs the target that rust-toolchain.toml names.
# Run it in the directory of the project.
set -eu

if ! command -v cargo > /dev/null; then
    echo 'Rust is needed: `curl -sSf https://sh.rustup.rs | sh`, or see https://rustup.rs' >&2
    exit 127
fi

# A request that fits into the initial heap needs no system call to grow its memory.
export CARGO_TARGET_WASM32_WASIP2_RUSTFLAGS=-Clink-arg=--initial-heap=524288
# With rusqlite, SQLite sorts in memory. Its temporary files need a Volume, and version 3.51.1 or later.
export LIBSQLITE3_FLAGS="-DSQLITE_TEMP_STORE=3 ${LIBSQLITE3_FLAGS:-}"
exec cargo build --release --target wasm32-wasip2 --target-dir target
