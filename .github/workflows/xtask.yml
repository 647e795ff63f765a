# The job that the other workflows share. It has its caller's permissions. See docs/internals/publishing.md.
name: cargo xtask

on:
  workflow_call:
    inputs:
      arguments:
        description: The arguments of `cargo xtask`, separated by spaces
        type: string
        required: true
      timeout-minutes:
        description: The time limit. GitHub stops a job after 360 minutes
        type: number
        default: 350
      artifact:
        description: The name under which the job's results are saved, if any
        type: string
        default: ""
    secrets:
      token:
        description: The token for `gh`
        required: false

jobs:
  xtask:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.timeout-minutes }}
    container:
      # Debian 12 is the tested platform, and its glibc determines where a release runs.
      # This tag gets security updates, which matters because a release's container image copies its libraries.
      image: rust:1-bookworm
      # The tests create namespaces and cgroups, and need an init process that reaps orphans.
      options: --privileged --cgroupns=host --init
      volumes:
        # A node's data directory cannot be on overlayfs.
        - /tmp
        - /var/tmp
        # Loop devices that the tests create, and kernel modules.
        - /dev:/dev
        - /lib/modules:/lib/modules:ro
        # `cargo xtask github prepare` empties these to free disk space.
        - /usr/local/lib/android:/unused-sdks/android
        - /usr/local/.ghcup:/unused-sdks/haskell
        - /usr/share/dotnet:/unused-sdks/dotnet
        - /usr/share/swift:/unused-sdks/swift
    env:
      RUSTUP_AUTO_INSTALL: "1" # the version in rust-toolchain.toml
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          fetch-depth: 0 # the upgrade tests build the previous release
          persist-credentials: false
      - run: cargo xtask github prepare
      - name: cargo xtask ${{ inputs.arguments }}
        run: |
          # shellcheck disable=SC2086 # the variable holds several arguments
          cargo xtask $ARGUMENTS
        env:
          ARGUMENTS: ${{ inputs.arguments }}
          GH_TOKEN: ${{ secrets.token }}
      - if: ${{ !cancelled() && inputs.artifact != '' }}
        uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: ${{ inputs.artifact }}
          path: |
            target/orlop/timings.txt
            target/book/site
            target/fuzz/inputs/*/*-*
          if-no-files-found: ignore
          overwrite: true
          retention-days: 14
