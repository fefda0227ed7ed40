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
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    # .ci/run installs packages of Debian 12, as root.
    container:
      image: rust:bookworm
      options: --init --shm-size 2g --cap-add SYS_PTRACE
    steps:
      - uses: actions/checkout@v6
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: ./.github/actions/setup
      - uses: actions/setup-node@v6
        with: {node-version: 20, package-manager-cache: false}
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      - uses: actions/cache@v5
        with:
          key: tools-${{ hashFiles('.ci/run', 'crates/toolchains/recipes/**', 'crates/toolchains/engine/**') }}
          path: |
            ~/.cache/shoal/tools
            ~/.cache/shoal/engines/javascript-*
            ~/.cache/shoal/engines/python-*
      - run: .ci/run
