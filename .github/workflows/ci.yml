# What every change must pass. nightly-tests.yml has the other tests, and the other versions of Python.
name: ci
on: [push, pull_request]
permissions:
  contents: read
jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - run: sudo scripts/system-packages test
      # Without this, only root can create the namespaces of the local environment.
      - run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - run: bash .ci/run
        env:
          PYTHON: python3.11
