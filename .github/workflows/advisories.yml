name: Advisories

on:
  schedule:
    - cron: "41 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    uses: ./.github/workflows/xtask.yml
    with:
      arguments: advisories
      timeout-minutes: 30
