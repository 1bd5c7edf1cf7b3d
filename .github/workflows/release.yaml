# Creates a draft release for each tag vX.Y.Z. See docs/development/building-and-testing.md#releases.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/ci.yaml

  build:
    runs-on: ubuntu-24.04
    # The binary needs at least the C library that it was built with, so build on an older distribution.
    container: rust:1-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # The checkout belongs to another user than the container's, and the package's version comes from Git.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add llvm-tools
      - run: deploy/release --tag "$GITHUB_REF_NAME" && .ci/check-release target/artifacts
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/artifacts
          if-no-files-found: error

  draft:
    needs: [checks, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Trellis ${GITHUB_REF_NAME#v}" ./*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
