# Publishes a tag to the releases and the container registry of this repository. See PUBLISHING.md.
# This workflow has never run.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/ci.yaml

  campaign:
    uses: ./.github/workflows/campaign.yaml

  publish:
    needs: [checks, campaign]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write # the release
      packages: write # the image
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # with the tags
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: .go-version
          cache: false # nothing from another run enters a release
      - uses: actions/setup-java@v6 # for the client's jar
        with:
          distribution: temurin
          java-version: "17"
      - name: Name the image
        run: echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV" # the name must be in lower case
      - name: Build the packages, the clients, the image and the chart
        run: make release TAG="$GITHUB_REF_NAME" IMAGE="$IMAGE"
      - name: Upload them
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          skopeo login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          make release-upload TAG="$GITHUB_REF_NAME" IMAGE="$IMAGE"
