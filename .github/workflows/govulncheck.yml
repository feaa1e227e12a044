# Looks for known vulnerabilities in the code that the broker and the operator call.
name: govulncheck
on:
  schedule:
    - cron: "43 4 * * *"
  pull_request:
    paths: ["**/go.mod", "**/go.sum"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  govulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        module: [".", deploy/operator]
    env:
      CGO_ENABLED: "0" # as in a release
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: go run golang.org/x/vuln/cmd/govulncheck@latest ./...
        working-directory: ${{ matrix.module }}
