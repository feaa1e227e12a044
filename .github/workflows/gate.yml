# Runs the gate for each pull request, and for each commit on main.
name: gate
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache: false
      # Root installs the other clients, and creates the namespaces for faults.
      - run: git config --global --add safe.directory "$PWD"
      - run: sudo --preserve-env=HOME env PATH="$PATH" .ci/run
