name: Set up the tools
description: Installs the Rust version of Cargo.toml, and the other tools that `cargo xtask` needs. Linux jobs run it as root in a container.
inputs:
  cargo-deny:
    description: Whether to install cargo-deny, in the version of `.ci/run`.
    default: "false"
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --no-self-update --profile minimal --component clippy,rustfmt,llvm-tools --target wasm32-wasip2
        rustup default "$version"
    - if: job.container.id
      shell: bash
      run: |
        # The checkout belongs to the user of the runner.
        git config --system --add safe.directory '*'
        apt-get update -qq
        apt-get install -qq --no-install-recommends python3-venv
    - if: runner.os == 'macOS'
      shell: bash
      run: command -v gtar || brew install gnu-tar
    - if: inputs.cargo-deny == 'true'
      shell: bash
      run: cargo install --locked cargo-deny --version "$(sed -n 's/^deny_version=//p' .ci/run)"
