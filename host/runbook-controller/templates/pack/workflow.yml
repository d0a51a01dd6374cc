# Tests the plugin on each push, and publishes its pack for a tag vVERSION. GitHub, Forgejo and Gitea read this file.
#
# It needs two settings of the repository:
#   the variable RUNBOOK_REPOSITORY   the web address of the repository from whose releases you install runbook
#   the secret PACK_KEY               the private SSH key that signs the pack, without a passphrase
name: pack

on:
  push:
    branches: ["**"]
    tags: ["v*"]

jobs:
  pack:
    runs-on: ubuntu-latest
    permissions:
      contents: write # publishing pushes the tag pack/OWNER-NAME/VERSION
    steps:
      - uses: actions/checkout@v7

      - name: Install runbook
        env:
          REPOSITORY: ${{ vars.RUNBOOK_REPOSITORY }}
        run: |
          : "${REPOSITORY:?set the variable RUNBOOK_REPOSITORY in the settings of this repository}"
          cd "$(mktemp -d)"
          program="runbook-$(uname -m)"
          for file in "$program" SHA256SUMS; do
            curl -fsSLO "$REPOSITORY/releases/latest/download/$file"
          done
          sha256sum --check --ignore-missing SHA256SUMS
          install "$program" runbook
          pwd >> "$GITHUB_PATH"

      - uses: actions/setup-node@v6
        if: ${{ hashFiles('package.json') != '' }}
        with:
          node-version: 26

      - name: Install the build tools
        run: {{tools}}

      - name: Test
        if: ${{ !startsWith(github.ref, 'refs/tags/') }}
        run: runbook plugin test

      - name: Test and publish
        if: ${{ startsWith(github.ref, 'refs/tags/') }}
        env:
          PACK_KEY: ${{ secrets.PACK_KEY }}
        run: |
          : "${PACK_KEY:?set the secret PACK_KEY in the settings of this repository}"
          version=$(sed -n 's/^version *= *"\([^"]*\)".*/\1/p' pack.toml)
          if [ "$GITHUB_REF" != "refs/tags/v$version" ]; then
            echo "pack.toml has the version $version, so the tag must be v$version" >&2
            exit 1
          fi
          key=$(mktemp)
          trap 'rm -f "$key"' EXIT
          printf '%s\n' "$PACK_KEY" > "$key"
          unset PACK_KEY
          runbook pack publish --key "$key"
