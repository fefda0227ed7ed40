name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # Make this job a required check of the branch `main`. It runs every test, including the language tests.
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # .ci/run installs packages of Debian 12, as root.
    container:
      image: rust:bookworm
      options: --init --shm-size 2g --cap-add SYS_PTRACE
    env:
      # The files of incremental compilation would not fit into the cache of a repository.
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v6
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: ./.github/actions/setup
      - uses: actions/setup-node@v6
        with: {node-version: 26, package-manager-cache: false}
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      - name: Cache nextest, cargo-deny and the servers of the tests
        uses: actions/cache@v5
        with:
          key: tools-${{ hashFiles('.ci/run') }}
          path: ~/.cache/shoal/tools
      - name: Cache the engines
        uses: actions/cache@v5
        with:
          key: engines-${{ hashFiles('crates/toolchains/recipes/**', 'crates/toolchains/engine/**') }}
          restore-keys: engines-
          path: ~/.cache/shoal/engines
      # .ci/run builds in `ci-checkout`, where unchanged files keep their modification times.
      - name: Cache the build
        uses: actions/cache@v5
        with:
          key: build-${{ hashFiles('Cargo.toml', 'Cargo.lock') }}-${{ github.sha }}
          restore-keys: build-${{ hashFiles('Cargo.toml', 'Cargo.lock') }}-
          path: |
            /usr/local/cargo/registry
            ~/.cache/shoal/ci-checkout
            ~/.cache/shoal/ci-target
            ~/.cache/shoal/templates
      - run: .ci/run --no-deadline
