name: Weekly

on:
  schedule:
    - cron: "43 1 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long-runs:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # What the nightly campaign omits or samples. The steps of .ci/run install the programs that they share with these commands.
        command:
          - make vm
          - .ci/run programs && make compat FLAGS=-exhaustive
          - .ci/run programs helm && make kubernetes
          - .ci/run programs && make campaign-tests FLAGS=-exhaustive PACKAGES=./test/crash
          - .ci/run programs && make campaign-tests FLAGS=-exhaustive PACKAGES=./test/reference
          - .ci/run programs && make campaign-tests FLAGS=-exhaustive PACKAGES='./test/hostile ./test/locks ./test/queues ./test/sim'
          - .ci/run programs && make campaign-tests FLAGS=-exhaustive PACKAGES='./test/keys ./test/releases'
          - .ci/run events
          - FUZZTIME=100000x .ci/run fuzz
          - make packages-reproduce
          - .ci/run programs && make mutants
          - make campaign-tests FLAGS=-exhaustive PACKAGES=./test/world
          - .ci/run programs && make race-all SHORT=
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the tests build the last release
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: .go-version
          cache: false # the tests run as root, with another cache
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Run the command
        env:
          COMMAND: ${{ matrix.command }}
        run: |
          sudo git config --global --add safe.directory '*'
          sudo env "PATH=$PATH" bash -c "$COMMAND"

  # Only this job uses another Go than the tested one. PUBLISHING.md says what to do with its result.
  newest-go:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the tests build the last release
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: stable
          cache: false # the tests run as root, with another cache
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Run the quick and full tiers
        run: |
          sudo git config --global --add safe.directory '*'
          sudo env "PATH=$PATH" CI=true .ci/run tests full
