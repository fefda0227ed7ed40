# A tag builds all files of a release, and uploads them to a draft. A manual run of a branch only builds them.
# See docs/contributing/release.md.
name: Release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read

jobs:
  engines:
    runs-on: ubuntu-24.04
    container: rust:bookworm
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: ./.github/actions/setup
        with: {cargo-deny: "${{ github.ref_type == 'tag' }}"}
      - if: github.ref_type == 'tag'
        run: cargo xtask release check "$GITHUB_REF_NAME"
      - run: cargo xtask package engines
      - uses: actions/upload-artifact@v7
        with:
          name: engines
          path: target/package/shoal-engines-*.tar.gz
          if-no-files-found: error

  archive:
    needs: engines
    strategy:
      fail-fast: false
      matrix:
        # Debian 12 determines the oldest glibc that the Linux programs run with.
        include:
          - {platform: x86_64-linux, runner: ubuntu-24.04, container: "rust:bookworm"}
          - {platform: aarch64-linux, runner: ubuntu-24.04-arm, container: "rust:bookworm"}
          - {platform: x86_64-macos, runner: macos-15-intel, container: ""}
          - {platform: aarch64-macos, runner: macos-15, container: ""}
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v8
        with: {name: engines, path: target/package}
      - run: cargo xtask package --engines target/package/shoal-engines-*.tar.gz
      - uses: actions/upload-artifact@v7
        with:
          name: archive-${{ matrix.platform }}
          path: target/package/shoal-*-${{ matrix.platform }}.tar.gz
          if-no-files-found: error

  image:
    needs: archive
    strategy:
      fail-fast: false
      matrix:
        include:
          - {platform: x86_64-linux, runner: ubuntu-24.04}
          - {platform: aarch64-linux, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v8
        with: {name: "archive-${{ matrix.platform }}", path: target/package}
      - run: cargo xtask package image
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ matrix.platform }}
          path: target/package/shoal-image-*-${{ matrix.platform }}.tar.gz
          if-no-files-found: error

  draft:
    needs: image
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v8
        with: {merge-multiple: true, path: target/package}
      - run: cargo xtask release collect
      - if: github.ref_type == 'tag'
        run: cargo xtask release draft
        env:
          GH_TOKEN: ${{ github.token }}
