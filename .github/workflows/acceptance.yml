name: Acceptance

on:
  schedule:
    - cron: "23 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: acceptance-${{ github.ref }}

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - id: list
        run: cargo xtask github parts >> "$GITHUB_OUTPUT"

  # Each part has its own job, and therefore its own disk and time limit.
  part:
    name: ${{ matrix.part }}
    needs: list
    strategy:
      fail-fast: false
      max-parallel: 8 # leaves runners for pull requests
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    uses: ./.github/workflows/xtask.yml
    with:
      arguments: acceptance ${{ matrix.part }}
      artifact: ${{ matrix.part }}
