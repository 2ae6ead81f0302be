# Build the source distribution and the wheels. A version tag also publishes them as a release on GitHub.
name: release
on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch: {}
permissions:
  contents: read
jobs:
  # For the platforms that have no compiled wheel.
  portable:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      # The wheel is built from the checkout, not from the source distribution, because its version comes from git.
      - run: pipx run build --sdist --wheel
        env:
          SPLITBRAIN_COMPILE: never
      - name: Test the pure-Python wheel
        run: |
          pip install dist/*-py3-none-any.whl
          splitbrain check --isolation snapshot-isolation examples/transactions/write-skew.edn
      - uses: actions/upload-artifact@v7
        with:
          name: dist-portable
          path: dist
          if-no-files-found: error

  # pyproject.toml says which wheels cibuildwheel builds, and how it tests them.
  compiled:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      - run: pip install "cibuildwheel>=4,<5"
      - run: cibuildwheel --output-dir dist
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ matrix.runner }}
          path: dist
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: [portable, compiled]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      # The version has no commit in it if git failed, and ends in .dirty if a build changed a file.
      - name: Check that every file has the version of this commit
        run: |
          for file in dist/*; do
            [[ $file =~ \+g${GITHUB_SHA::7}(-|\.tar) ]] || { echo "$file has another version" >&2; exit 1; }
          done
      - run: gh release create "$GITHUB_REF_NAME" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes
        env:
          GH_TOKEN: ${{ github.token }}
