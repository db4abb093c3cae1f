name: Verify

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  verify:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The upgrade tests build released commits.
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the programs that the suites need
        shell: bash
        run: |
          sudo apt-get update -qq
          make verify LIST=1 | sed -nE 's/^  apt-get /sudo &/p; /^  micromamba /p' >"$RUNNER_TEMP/install"
          bash -ex "$RUNNER_TEMP/install"
      # The excluded suites need Debian, cgroup v1, or programs for which Ubuntu has no package.
      - run: sudo env "PATH=$PATH" make verify SHORT=1 JOBS=2 MINUTES=330 ONLY=-aws-kms,-image,-migration,-package
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: results
          path: |
            docs/reference/reliability.*
            bin/logs

  vulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
      - run: make vulncheck
