# Five minutes of simulated and real processes for every pull request.
# In another repository, replace `./` by the repository and version of this action.
name: pull request
on: [pull_request]
permissions:
  contents: read
jobs:
  campaign:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - run: sudo apt-get update && sudo apt-get install --yes iptables
      # Without this, only root can create the namespaces of the local environment.
      - run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - uses: ./
        with:
          plan: ready/pull-request.toml
          # With true, the files of failed runs are uploaded too. They can contain secrets.
          upload-runs: false
