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
    description: The directory of all runs. If its records are cached, as in night.yml, what failed before runs first.
    default: store
  artefact:
    description: The name under which GitHub keeps the reports. It must be unique in the workflow run.
    default: splitbrain-${{ github.job }}-${{ strategy.job-index }}-${{ github.run_attempt }}
  upload-runs:
    description: >-
      Whether to upload the files of the failed runs, as an archive in the artefact whose name ends in `-runs`.
      These files can contain secrets, and everyone who can read the repository can download them.
    default: "false"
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
    # A campaign that does not pass its gate, or that could not start, fails the step. With `exec`, splitbrain gets the
    # signal when the job is cancelled.
    - id: campaign
      shell: bash
      run: |
        case $UPLOAD_RUNS in
          true) archive=$RUNNER_TEMP/$ARTEFACT-runs.tar.gz ;;
          false) archive= ;;
          *) echo "::error::upload-runs must be true or false" && exit 254 ;;
        esac
        echo "archive=$archive" >>"$GITHUB_OUTPUT"
        exec splitbrain campaign "$PLAN" --store "$STORE" --gate --report junit,json,markdown,html,images --to report \
          --artefact "$ARTEFACT" ${BASELINE:+--baseline "$BASELINE"} ${archive:+--archive "$archive"}
      env:
        PLAN: ${{ inputs.plan }}
        STORE: ${{ inputs.store }}
        BASELINE: ${{ inputs.baseline }}
        ARTEFACT: ${{ inputs.artefact }}
        UPLOAD_RUNS: ${{ inputs.upload-runs }}
    # The repository may have other files in `report`, so only the reports are copied.
    - id: reports
      if: always()
      shell: bash
      run: |
        directory=$(mktemp -d "$RUNNER_TEMP/splitbrain-reports.XXXXXX")
        mkdir "$directory/report"
        for file in report/{junit.xml,gate.json,gate.md,campaign.html,failure-[0-9].png}; do
          if [ -f "$file" ]; then cp "$file" "$directory/report"; fi
        done
        echo "directory=$directory" >>"$GITHUB_OUTPUT"
    - if: always() && steps.reports.outputs.directory
      uses: actions/upload-artifact@v7
      with:
        name: ${{ inputs.artefact }}
        path: ${{ steps.reports.outputs.directory }}
    - if: always() && steps.campaign.outputs.archive
      uses: actions/upload-artifact@v7
      with:
        name: ${{ inputs.artefact }}-runs
        path: ${{ steps.campaign.outputs.archive }}
        compression-level: 0
