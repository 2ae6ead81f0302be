name: splitbrain
description: Run a campaign of tests against a replicated system, and fail if its gate does not pass.
inputs:
  plan:
    description: The plan of the campaign (TOML).
    required: true
  baseline:
    description: A file of accepted failures, written by splitbrain gate --write-baseline.
    default: ""
  store:
    description: The directory of all runs. If it is cached, what failed before runs first.
    default: store
  artefact:
    description: The name under which GitHub keeps the reports and the store. It must be unique in the workflow run.
    default: splitbrain-${{ github.job }}-${{ strategy.job-index }}-${{ github.run_attempt }}
  python:
    description: The version of Python.
    default: "3.12"
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v7
      with:
        python-version: ${{ inputs.python }}
    # hashFiles cannot see an action outside the workspace. A wheel also depends on the C library, and its version names
    # the commit of a checkout.
    - id: sources
      shell: bash
      working-directory: ${{ github.action_path }}
      run: |
        digest=$({
          find pyproject.toml checkers docker harness raft_impl scripts src -name __pycache__ -prune -o -type f -print0 |
            LC_ALL=C sort -z | xargs -0 sha256sum
          python -c 'import platform; print(platform.libc_ver())'
          if [ -e .git ]; then git rev-parse HEAD; fi
        } | sha256sum)
        echo "digest=${digest%% *}" >>"$GITHUB_OUTPUT"
    - id: cache
      uses: actions/cache/restore@v6
      with:
        path: ${{ runner.temp }}/splitbrain-wheel-${{ steps.sources.outputs.digest }}
        key: splitbrain-wheel-${{ runner.os }}-${{ runner.arch }}-${{ steps.sources.outputs.digest }}
    - id: build
      if: steps.cache.outputs.cache-hit != 'true'
      shell: bash
      run: |
        pip wheel --no-deps --wheel-dir "$WHEEL_DIR" "$ACTION_PATH"
        echo "wheel=$(basename "$WHEEL_DIR"/*.whl)" >>"$GITHUB_OUTPUT"
      env:
        ACTION_PATH: ${{ github.action_path }}
        WHEEL_DIR: ${{ runner.temp }}/splitbrain-wheel-${{ steps.sources.outputs.digest }}
    # Saved at once, because actions/cache saves nothing after a failed campaign. A runner without a C compiler builds a
    # pure-Python wheel, which other runners should not get.
    - if: contains(steps.build.outputs.wheel, '-abi3-')
      uses: actions/cache/save@v6
      with:
        path: ${{ runner.temp }}/splitbrain-wheel-${{ steps.sources.outputs.digest }}
        key: ${{ steps.cache.outputs.cache-primary-key }}
    # If a plan needs another package, such as greenlet, install it in an earlier step, with the same version of Python.
    - shell: bash
      run: pip install "$(echo "$WHEEL_DIR"/*.whl)[docker,report]"
      env:
        WHEEL_DIR: ${{ runner.temp }}/splitbrain-wheel-${{ steps.sources.outputs.digest }}
    # A campaign that does not pass its gate, or that could not start, fails the step.
    - shell: bash
      run: splitbrain campaign "$PLAN" --store "$STORE" --gate --report junit,json,markdown,images --to report --artefact "$ARTEFACT" ${BASELINE:+--baseline "$BASELINE"}
      env:
        PLAN: ${{ inputs.plan }}
        STORE: ${{ inputs.store }}
        BASELINE: ${{ inputs.baseline }}
        ARTEFACT: ${{ inputs.artefact }}
    - if: always()
      uses: actions/upload-artifact@v7
      with:
        name: ${{ inputs.artefact }}
        path: |
          report
          ${{ inputs.store }}
