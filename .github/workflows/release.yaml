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
    # Profile-guided optimisation runs the binary, so each architecture builds on its own machine.
    strategy:
      matrix:
        include:
          - { architecture: x86_64, runner: ubuntu-24.04 }
          - { architecture: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
      - run: rustup toolchain install 1.95.0 --profile minimal --component llvm-tools && rustup default 1.95.0
      - run: sudo apt-get update && sudo apt-get install --yes qemu-user
      - run: PATH="$RUNNER_TEMP/bin:$PATH" deploy/release --pgo --portable --tag "$GITHUB_REF_NAME"
      - run: .ci/check-release target/artifacts
      - run: .ci/old-cpu target/dist/trellis
      - name: Build and test the image, with the same binary
        run: |
          version=${GITHUB_REF_NAME#v}
          docker build -f deploy/container/Containerfile --build-context binary=target/dist -t trellis -t "trellis:$version" .
          deploy/container/try
          docker save --output image.tar trellis:latest "trellis:$version"
          gzip --stdout image.tar >"target/artifacts/trellis-$version-image-$ARCHITECTURE.tar.gz"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.architecture }}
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
          path: builds
      # Both builds contain the same Helm chart.
      - name: Merge the files of both architectures
        run: |
          mkdir release
          for build in builds/*; do cp "$build"/trellis* release; done
          cd release
          sha256sum trellis* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Trellis ${GITHUB_REF_NAME#v}" release/*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
