# A pushed tag vX.Y.Z publishes the image and creates a draft release. A manual run is a rehearsal, which publishes nothing.
# See docs/development/building-and-testing.md#releases.
#
# Every download also gets a name without the version, so that releases/latest/download/FILE stays valid.
#
# To make a release:
# 1. Set the version in Cargo.toml, and both versions in deploy/helm/Chart.yaml. Run `cargo update --workspace`.
# 2. Complete CHANGELOG.md, and check the previous release in docs/operate/upgrade.md#compatibility. Update the README's
#    version and its figures, which come from docs/reference/benchmarks.md.
#    `verification/clients/screenshot target/release/trellis` renews its picture.
# 3. Run all tiers of .ci/run with TRELLIS_RELEASED set. Check that the summary lists no skipped check.
# 4. Push the commit, and rehearse with `gh workflow run release.yaml`. That keeps the files as the run's artifact
#    `downloads`.
# 5. Run `git tag vVERSION` and `git push origin vVERSION`. This PUBLISHES the image and moves `latest`, even for an
#    older version. If the job `publish` fails, delete any draft, and run it again.
# 6. Write the notes of the draft release, with a link to the upgrade steps, and publish it.
# 7. Set `previous_release` in .ci/step to the commit, and add its compressed x86-64 binary to $TRELLIS_RELEASED as
#    COMMIT/trellis.xz, with an archive of its data. Record its messages, as node/cluster/src/messages.rs describes.
#
# Before the first release:
# 1. Make the repository public, and enable Actions. In an organisation, also allow public packages.
# 2. Set `repository` in Cargo.toml to https://github.com/OWNER/NAME. No other file holds the address.
# 3. Enable private vulnerability reporting in the repository's settings, because SECURITY.md refers to it.
#
# After the first release:
# 1. Make the image's package public in its settings, and check that `docker pull` works without a login.
# 2. Add the addresses of the downloads and the image to the README, docs/deploy/install.md and docs/deploy/containers.md.
# 3. Correct what docs/development/building-and-testing.md and docs/reference/deployment.md say has not been run.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  settings:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      version: ${{ steps.read.outputs.version }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: read
        run: |
          sed -n 's/^version: /version=/p' deploy/helm/Chart.yaml >>"$GITHUB_OUTPUT"
      # The chart and the console name this address, and the workflow can push only to its own repository's registry.
      - name: Check the repository's address
        run: |
          address=$(deploy/repository) expected=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY
          if [[ ${address,,} != "${expected,,}" ]]; then
            echo "::warning::A release requires repository = \"$expected\" in Cargo.toml."
            [[ $GITHUB_EVENT_NAME != push ]]
          fi

  checks:
    needs: settings
    uses: ./.github/workflows/ci.yaml

  build:
    needs: settings
    # Profile-guided optimisation runs the binary, so each architecture builds on its own machine.
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: x86_64, runner: ubuntu-24.04 }
          - { architecture: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
      VERSION: ${{ needs.settings.outputs.version }}
      TAG: ${{ github.event_name == 'push' && github.ref_name || '' }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
      - run: rustup toolchain install 1.100.1 --profile minimal --component llvm-tools && rustup default 1.100.1
      - run: sudo apt-get update && sudo apt-get install --yes qemu-user
      - run: PATH="$RUNNER_TEMP/bin:$PATH" deploy/release --pgo --portable --tag "$TAG"
      - run: .ci/check-release target/artifacts
      - run: .ci/old-cpu target/dist/trellis
      # The registry links the image to the repository by its label. An attestation would appear as a third architecture.
      - name: Build and test the image, with the same binary
        run: |
          docker build -f deploy/container/Containerfile --build-context binary=target/dist --provenance=false \
            --label "org.opencontainers.image.source=$(deploy/repository)" -t trellis -t "trellis:$VERSION" .
          deploy/container/try
          docker save --output image.tar trellis:latest "trellis:$VERSION"
          gzip --stdout image.tar >"target/artifacts/trellis-$VERSION-image-$ARCHITECTURE.tar.gz"
      - uses: actions/upload-artifact@v7
        with:
          name: build-${{ matrix.architecture }}
          path: target/artifacts
          if-no-files-found: error
          overwrite: true

  downloads:
    needs: [settings, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      VERSION: ${{ needs.settings.outputs.version }}
    services:
      registry:
        image: registry:3
        ports: ["5000:5000"]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: build-*
          path: builds
      - run: deploy/downloads downloads builds/*
      - name: Push the image to a temporary registry, and run it from there
        run: |
          deploy/container/push downloads localhost:5000/trellis "$VERSION"
          docker run --rm --pull always "localhost:5000/trellis:$VERSION" --version
      - uses: actions/upload-artifact@v7
        with:
          name: downloads
          path: downloads
          if-no-files-found: error
          overwrite: true

  # Only this job has permission to write.
  publish:
    if: github.event_name == 'push'
    needs: [settings, checks, downloads]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      VERSION: ${{ needs.settings.outputs.version }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: downloads
          path: downloads
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
      - run: deploy/container/push downloads "$(deploy/repository --image)" "$VERSION"
      - run: gh release create "v$VERSION" --draft --verify-tag --title "Trellis $VERSION" downloads/*
