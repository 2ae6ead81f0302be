# The manual as a site: `make docs`. It loads nothing from the network.
site_name: splitbrain
site_description: A Jepsen-style test harness for replicated systems
site_dir: build/site
use_directory_urls: false # so that the pages can be opened as files
hooks: [scripts/mkdocs_hooks.py]
watch: [README.md, CONTRIBUTING.md, CHANGELOG.md]

theme:
  name: material
  font: false
  features: [content.code.copy, navigation.footer, navigation.sections, search.highlight]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }
extra_css: [site.css]

plugins:
  - search:
      separator: '[\s\-_.,:=()\[\]"/]+' # finds `time-limit` and `assert_linearizable` by each of their words

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } } # the same anchors as on GitHub

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Home: index.md
  - Tutorial: tutorial.md
  - How-to guides:
      - Run a test: running.md
      - Run a test without Linux: container.md
      - Test a Compose project: compose.md
      - Write a client in any language: clients.md
      - Test your own system: systems.md
      - Start from a template or an example: examples.md
      - Simulate your Python server: simulator.md
      - Add faults, checks and roles: extending.md
      - Look for unknown bugs: explore.md
      - Choose a workload: workloads.md
      - Test with deletes and large values: data.md
      - How a run notices damage: audits.md
      - Test watches and range reads: watches.md
      - Test locks with leases: leases.md
      - Test a system whose state is in a service: helpers.md
      - Inject faults: faults.md
      - Stop, wipe and replace nodes: nodes.md
      - Cut power and skew clocks: disks-and-clocks.md
      - Check histories: checking.md
      - Check your own logs: mappings.md
      - Test transactions: transactions.md
      - Check Raft traces: raft-traces.md
      - Read reports: reports.md
      - Find the cause of a failure: causes.md
      - Write a bug report: bug-reports.md
      - Keep secrets out of reports: secrets.md
      - Reproduce a failure: reproduce.md
      - Replay any program exactly: vm.md
      - Write a scenario: scenarios.md
      - Test with pytest: pytest.md
      - Run campaigns and gate CI: campaigns.md
      - Run tests over SSH: ssh.md
      - Use more than one machine: scale.md
      - Switch from Jepsen: jepsen.md
      - Switch from Porcupine: porcupine.md
  - Reference:
      - Commands: reference/commands.md
      - Python API:
          - Overview: api.md
          - splitbrain: reference/splitbrain.md
          - splitbrain.models: reference/models.md
          - splitbrain.generators: reference/generators.md
          - splitbrain.strategies: reference/strategies.md
          - Raft client: reference/raft-client.md
      - Models: models.md
      - History files: files.md
      - Results of a run: results.md
      - Glossary: glossary.md
      - Benchmarks: benchmarks.md
      - Bugs found: bugs-found.md
      - Compatibility: compatibility.md
      - Changelog: changelog.md
  - Internals:
      - Architecture: architecture.md
      - Checker internals: checker-internals.md
      - Fault internals: fault-internals.md
      - Simulator internals: simulator-internals.md
      - The Raft service: raft.md
      - Contributing: contributing.md
