name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

jobs:
  test:
    uses: ./.github/workflows/xtask.yml
    with:
      arguments: test
      timeout-minutes: 120

  draft:
    needs: test
    permissions:
      contents: write # creates the draft release
    uses: ./.github/workflows/xtask.yml
    with:
      arguments: release --tag ${{ github.ref_name }} --arch amd64 --arch arm64 --publish
    secrets:
      token: ${{ secrets.GITHUB_TOKEN }}
