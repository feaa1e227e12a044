# Runs the suites of `make long` once a week, and on request. Each has a machine of its own.
name: long
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        run: echo "suites=$(test/long --list | jq -Rc 'split(" ")')" >>"$GITHUB_OUTPUT"

  suite:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      max-parallel: 6
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    env:
      SUITE: ${{ matrix.suite }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v2
      - run: sudo apt-get update && sudo apt-get install -y libzstd-dev
      - run: git config --global --add safe.directory "$PWD"
      - run: make build # outside the suite's time limit
      - name: Run the suite
        shell: bash # with pipefail
        run: sudo --preserve-env=HOME env PATH="$PATH" make long SUITE="$SUITE" | tee "$RUNNER_TEMP/result"
      - name: Fail if the machine could not run it
        run: "! grep 'not run:' \"$RUNNER_TEMP/result\""
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: ${{ matrix.suite }}
          path: bin/long
