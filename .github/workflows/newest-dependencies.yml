# SPDX-License-Identifier: Apache-2.0
# CI installs locked packages, but a user's `pip install .` takes the newest ones. This workflow finds a release that breaks gtm.
name: Newest dependencies
on:
  schedule:
    - cron: "17 5 * * 1"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  readme-example:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container:
      image: python:3.15-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make test-newest-dependencies
