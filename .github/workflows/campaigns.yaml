name: Campaigns

on:
  schedule:
    - cron: "43 1 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  campaign:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # The steps of .ci/run install the programs that the campaigns share with them. Together, the commands cover
        # "make campaign", which would exceed the time limit of one job.
        command:
          - make vm
          - .ci/run full && make compat
          - .ci/run helm && make kubernetes
          - .ci/run full && make campaign-tests PACKAGES=./test/crash
          - .ci/run full && make campaign-tests PACKAGES=./test/reference
          - .ci/run full && make campaign-tests PACKAGES="$(go list -tags process ./... | grep -vE '/test/(vm|compat|crash|reference|mutants|world)$' | xargs)"
          - .ci/run events
          - .ci/run fuzz
          - make packages-reproduce
          - make mutants
          - make world SEED=0 RUNS=1000
          - make race SHORT=
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the tests build earlier releases
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: .go-version
          cache: false # the campaigns run as root, with another cache
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Run the campaign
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
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the tests build earlier releases
          persist-credentials: false
      - uses: actions/setup-go@v6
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
