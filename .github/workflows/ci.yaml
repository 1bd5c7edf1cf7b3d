name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # The version is fixed, because each Rust release adds lints.
      - run: rustup toolchain install 1.100.1 --profile default && rustup default 1.100.1
      # The tests of full disks, the package and the Helm chart need root for their namespaces.
      - run: sudo --preserve-env env "PATH=$RUNNER_TEMP/bin:$PATH" "HOME=$HOME" .ci/run

  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: docker build -f deploy/container/Containerfile -t trellis .
      - run: deploy/container/try
