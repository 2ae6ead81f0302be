name: ci
on: [push, pull_request]
permissions:
  contents: read
jobs:
  check:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13"]
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          # The first two are for tests/test_supported_versions.py. The last one is the default.
          python-version: |
            3.11
            3.15
            ${{ matrix.python }}
      - run: sudo scripts/system-packages test
      # Without this, only root can create the namespaces of the local environment.
      - run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - run: bash .ci/run
