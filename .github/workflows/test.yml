# Runs the tests and cargo-deny for each change and release, and `tests/run all` every night.
name: Test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    container:
      image: rust:1-bookworm
      # The labs make namespaces, cgroups and overlays, whose layers can't be on the container's own overlay.
      options: --privileged --init --cgroupns=host --shm-size=8g --volume /var/cache/runbook-chroot
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: ${{ github.event_name == 'schedule' && 'tests/run all' || '.ci/run' }}

  # Only here, because the advisories come from the internet.
  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo install --locked cargo-deny
      - run: cargo deny --workspace check
      - run: cargo deny --manifest-path plugins/Cargo.toml --workspace check
