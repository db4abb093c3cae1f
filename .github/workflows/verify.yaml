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
    strategy:
      fail-fast: false
      matrix:
        # The lane packages and the kernel test need Debian or cgroup v1.
        command:
          - verify LANE=models
          - verify LANE=disks
          - verify LANE=faults ONLY='lab-|operations|robustness'
          - verify LANE=load
          - verify LANE=upstream
          - verify LANE=programs
          - verify LANE=upgrades
          - verify LANE=race
          - search HOURS=4 ONLY='simulation|lifecycle|oracle|model|lab-|fuzz|processes|sweeps|limits'
          - bench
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
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the programs that the checks need
        shell: bash
        run: |
          sudo apt-get update -qq
          make verify LIST=1 | sed -nE 's/^  apt-get /sudo &/p; /^  micromamba /p' >"$RUNNER_TEMP/install"
          bash -ex "$RUNNER_TEMP/install"
      - run: sudo env "PATH=$PATH" make ${{ matrix.command }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: report-${{ strategy.job-index }}
          path: |
            bin/reports
            bin/logs
            test/verify/found.txt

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
