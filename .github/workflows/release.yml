# SPDX-License-Identifier: Apache-2.0
# Publishes the tag vVERSION: the images and charts to ghcr.io/OWNER, and all files to a GitHub release.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  version:
    runs-on: ubuntu-24.04
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: |
          if ! grep -qxF "__version__ = \"${GITHUB_REF_NAME#v}\"" gtm/__init__.py; then
            echo "::error::The tag $GITHUB_REF_NAME does not match the version in gtm/__init__.py."
            exit 1
          fi
      - id: list
        name: List the steps of CI, which are too long for one job
        run: echo "steps=$(.ci/run all --list | jq --compact-output --null-input --raw-input '[inputs]')" >>"$GITHUB_OUTPUT"
  test:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.version.outputs.steps) }}
    uses: ./.github/workflows/ci.yml
    with:
      step: ${{ matrix.step }}
  publish:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - name: Choose the registry
        run: echo "REGISTRY=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" >>"$GITHUB_ENV"
      - run: make release ARCHITECTURES="amd64 arm64"
      - name: Push the images and charts
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          .ci/publish dist
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          options=(--verify-tag --title "gtm ${GITHUB_REF_NAME#v}" --notes-file -)
          if [[ $GITHUB_REF_NAME =~ (a|b|rc|dev)[0-9] ]]; then options+=(--prerelease); fi
          awk '/^## / {section++; next} section == 1' CHANGELOG.md |
            gh release create "$GITHUB_REF_NAME" "${options[@]}" dist/*
