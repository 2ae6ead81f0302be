# A nightly campaign on containers. The store's records are cached, so what failed before runs first and the report knows
# what is new. Histories, logs and the files of nodes are not cached.
# In another repository, replace `./` by the repository and version of this action.
name: night
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch: {}
permissions:
  contents: read
concurrency: night
jobs:
  campaign:
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v7
      - uses: actions/cache/restore@v6
        with:
          path: |
            store/*/campaign.json
            store/*/summary.json
            store/*/*-*/job.json
            store/*/*-*/row.json
            store/.points
          key: splitbrain-store-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: splitbrain-store-
      - uses: ./
        with:
          plan: ready/night.toml
          # With true, the files of failed runs are uploaded too. They can contain secrets.
          upload-runs: false
      # A cache is otherwise saved only after a success, so the next night would know nothing of a failure.
      - if: always()
        uses: actions/cache/save@v6
        with:
          path: |
            store/*/campaign.json
            store/*/summary.json
            store/*/*-*/job.json
            store/*/*-*/row.json
            store/.points
          key: splitbrain-store-${{ github.run_id }}-${{ github.run_attempt }}
