# The tests of splitbrain that ci.yml leaves out, and the quick and integration tests on newer versions of Python.
name: nightly tests
on:
  schedule:
    - cron: "43 0 * * *"
  workflow_dispatch: {}
permissions:
  contents: read
# Each run continues the record of failures that the previous run has saved.
concurrency: nightly-tests
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        include:
          - { python: "3.11", target: test-nightly }
          - { python: "3.12", target: test test-integration }
          - { python: "3.13", target: test test-integration }
    steps:
      - uses: actions/checkout@v7
      # A rotated case that has failed runs every night until it passes.
      - if: matrix.target == 'test-nightly'
        uses: actions/cache/restore@v6
        with:
          path: .failed-tests
          key: failed-tests-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: failed-tests-
      - uses: actions/setup-python@v7
        with:
          # The first is for tests/test_supported_versions.py.
          python-version: |
            3.15
            ${{ matrix.python }}
      - run: sudo scripts/system-packages test
      # A test builds the client skeleton, which needs a current Rust.
      - run: rustup update stable
      # Without this, only root can create the namespaces of the local environment.
      - run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      # The tests of --env vm download Ubuntu's QEMU and kernel, as a user's first run does. Here they are never skipped.
      - run: bash .ci/run ${{ matrix.target }}
        # This is less than the job's limit, so that the record is saved even if the tests do not end.
        timeout-minutes: 135
        env:
          PYTHON: python${{ matrix.python }}
      # A cache is otherwise saved only after a success, so the next night would know nothing of a failure.
      - if: always() && matrix.target == 'test-nightly'
        uses: actions/cache/save@v6
        with:
          path: .failed-tests
          key: failed-tests-${{ github.run_id }}-${{ github.run_attempt }}
