# Publishes what `cargo xtask dist` makes, for a tag such as v1.2.3. docs/getting-started/install.md describes the files and the signature.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  build:
    runs-on: ubuntu-24.04
    # `dist` installs its cross compilers and qemu from Debian 12, as root.
    container: rust:1-bookworm
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Compare the tag with the version in Cargo.toml
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has version $version."
            exit 1
          fi
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v7
        with:
          name: download
          path: target/download/
          if-no-files-found: error

  # A separate job, so that the build scripts of dependencies never run beside the signing key or a token that can write.
  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: download
          path: download
      - name: Sign the checksums
        env:
          RELEASE_KEY: ${{ secrets.RELEASE_KEY }}
        run: |
          if [ -z "$RELEASE_KEY" ] && [ ! -e .github/signers ]; then
            echo "::warning::The release isn't signed: there is no secret RELEASE_KEY, and no file .github/signers."
            exit 0
          fi
          umask 077
          trap 'rm -f "$RUNNER_TEMP/key"' EXIT
          printf '%s\n' "$RELEASE_KEY" > "$RUNNER_TEMP/key"
          ssh-keygen -Y sign -n file -f "$RUNNER_TEMP/key" download/SHA256SUMS
          ssh-keygen -Y verify -n file -I maintainers -f .github/signers -s download/SHA256SUMS.sig < download/SHA256SUMS
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" download/* --verify-tag --title "runbook ${GITHUB_REF_NAME#v}" \
            --notes "See [what changed]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
