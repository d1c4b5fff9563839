# SPDX-License-Identifier: Apache-2.0
name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      step:
        description: One step of `.ci/run all`, instead of the default steps.
        type: string
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: python:3.15-bookworm
      # The tests create network namespaces and firewall rules.
      options: --privileged --init --shm-size 1g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The compatibility tests run older commits.
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Prepare the container
        run: git config --system --add safe.directory '*'
      - run: .ci/run ${STEP:+all --from "$STEP" --to "$STEP"}
        env:
          STEP: ${{ inputs.step }}
