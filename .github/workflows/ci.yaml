name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # by release.yaml
  schedule:
    - cron: "17 4 * * 1" # vulnerabilities are published without a commit

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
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
      - name: Run all checks
        run: |
          sudo git config --global --add safe.directory '*'
          sudo env "PATH=$PATH" CI=true .ci/run

  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: .go-version
      - run: CGO_ENABLED=0 go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./... # a later one may require a newer Go
