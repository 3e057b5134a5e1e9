name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  release:
    needs: ci
    # The packages need this system's glibc or a newer one.
    runs-on: ubuntu-22.04
    timeout-minutes: 120
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup default 1.95.0
      - run: cargo xtask release --tag "$GITHUB_REF_NAME"
      - run: crates/tools/xtask/packaging/publish
        env:
          GH_TOKEN: ${{ github.token }}
