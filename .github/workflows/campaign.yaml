name: Campaign

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:
  workflow_call: # by release.yaml

permissions:
  contents: read

jobs:
  campaign:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the tests build the last release
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: .go-version
          cache: false # the checks run as root, with another cache
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Run the campaign
        run: |
          sudo git config --global --add safe.directory '*'
          sudo env "PATH=$PATH" CI=true .ci/run campaign
