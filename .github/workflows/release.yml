name: Release

on:
  push:
    tags: ["v*"]
  # A rehearsal: it builds everything, and publishes nothing.
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # The libraries' build scripts run here, so this job cannot write.
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    env:
      RUSTUP_TOOLCHAIN: 1.100.0
      MIRROR: http://deb.debian.org/debian
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Compare the tag with the version and the changelog
        if: github.event_name == 'push'
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -Fx "## ${GITHUB_REF_NAME#v}" CHANGELOG.md
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Install the tools
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends debian-archive-keyring debootstrap systemd-container
          clients/install-toolchains python3 node
          echo "$PWD/target/clients/bin" >>"$GITHUB_PATH"
      - run: packaging/release.sh
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: target/dist
          if-no-files-found: error

  publish:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: target/dist
      - name: Build the images from the tested packages
        run: |
          (cd target/dist && sha256sum --check --strict SHA256SUMS)
          files=$RUNNER_TEMP/files
          for package in target/dist/*.deb; do dpkg-deb --extract "$package" "$files"; done
          mv "$files/usr/share/doc/payswitch/licences" "$files/usr/bin"
          packaging/containers/test.sh build --build-context "build=$files/usr/bin"
          podman run --rm localhost/payswitch-test --version | grep -F "${GITHUB_SHA::12}"
      - name: Publish
        if: github.event_name == 'push'
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v} image=ghcr.io/${GITHUB_REPOSITORY,,}
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md#${version//./}
          podman login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          podman push localhost/payswitch-test "$image:$version"
          podman push localhost/payswitch-test-sandbox "$image-sandbox:$version"
          gh release create "$GITHUB_REF_NAME" target/dist/* --verify-tag --title "payswitch $version" \
            --notes "Read the [changelog]($changelog) before you upgrade. Images: $image:$version and $image-sandbox:$version"
