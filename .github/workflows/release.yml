# Builds and publishes a release when a tag such as v1.2.3 is pushed. The files go to the releases of this repository, and
# the images to its container registry. A tag such as v1.2.3-rc.1 makes a pre-release.
name: release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]
permissions: {}
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache: false
      - uses: anchore/sbom-action/download-syft@v0
      - uses: azure/setup-helm@v4
      - run: sudo apt-get update && sudo apt-get install -y buildah mmdebstrap
      - run: make test LONG=1 sim
      - run: go -C deploy/operator test . && go test -tags kubernetes -run TestOperatorNotice ./test/lint
      - name: The tag must match the file VERSION
        run: test "${GITHUB_REF_NAME%%-*}" = "v$(cat VERSION)"
      - run: make release VERSION="$GITHUB_REF_NAME"
      - name: Test the package and the chart
        run: |
          sudo DIST=dist VERSION="$GITHUB_REF_NAME" test/e2e/package
          make build
          sudo --preserve-env=HOME env PATH="$PATH" test/e2e/helm
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
          if-no-files-found: error

  # Only this job may write, and it runs no code of the repository.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - run: sha256sum --check SHA256SUMS
      - name: Publish the images
        run: |
          skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          skopeo copy --all "oci-archive:$(echo tidewater_*_image.tar)" "docker://ghcr.io/${GH_REPO,,}:$GITHUB_REF_NAME"
          skopeo copy --all "oci-archive:$(echo tidewater-operator_*_image.tar)" "docker://ghcr.io/${GH_REPO,,}-operator:$GITHUB_REF_NAME"
      - name: Publish the files
        run: |
          flags=(--verify-tag --generate-notes --notes "Images: ghcr.io/${GH_REPO,,}:$GITHUB_REF_NAME and ghcr.io/${GH_REPO,,}-operator:$GITHUB_REF_NAME")
          [[ $GITHUB_REF_NAME != *-* ]] || flags+=(--prerelease)
          gh release create "$GITHUB_REF_NAME" "${flags[@]}" tidewater* SHA256SUMS
