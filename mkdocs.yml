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
  - Start:
      - Tutorial: tutorial.md
      - How a run works: running.md
      - Glossary: glossary.md
  - Test your own system:
      - Write an adapter: systems.md
      - Test a Compose project: compose.md
      - Write a client in any language: clients.md
      - State in S3, PostgreSQL or Redis: helpers.md
      - Add faults and checks: extending.md
      - Choose where nodes run: environments.md
      - Simulate your Python server: simulator.md
      - Test with pytest: pytest.md
      - Examples: examples.md
  - Choose operations and faults:
      - Choose a workload: workloads.md
      - Test transactions: transactions.md
      - Test watches and range reads: watches.md
      - Look for unknown bugs: explore.md
      - Inject faults: faults.md
      - Cut power and skew clocks: disks-and-clocks.md
      - Write a scenario: scenarios.md
  - Act on the results:
      - Gate CI on a nightly campaign: campaigns.md
      - Understand a failure: failures.md
  - Check recorded histories:
      - Check a history: checking.md
      - Choose or write a model: models.md
      - Coming from Jepsen or Porcupine: jepsen.md
      - Check Raft traces: raft-traces.md
  - Reference:
      - Commands: reference/commands.md
      - Stored files: reference/stored-files.md
      - Python API:
          - Overview: api.md
          - splitbrain: reference/splitbrain.md
          - splitbrain.models: reference/models.md
          - splitbrain.generators: reference/generators.md
          - splitbrain.strategies: reference/strategies.md
          - Raft client: reference/raft-client.md
      - Benchmarks: benchmarks.md
      - Bugs found: bugs-found.md
      - Upgrade: compatibility.md
      - Changelog: changelog.md
  - Internals:
      - Architecture: architecture.md
      - The checker: checker-internals.md
      - The Raft service: raft.md
      - Contributing: contributing.md

extra:
  # The pages of earlier releases, and where their addresses lead. scripts/mkdocs_hooks.py writes the redirects.
  moved_pages:
    audits.md: running.md#recovery
    bug-reports.md: failures.md#write-a-bug-report
    causes.md: failures.md#find-the-cause
    container.md: environments.md#without-linux
    data.md: workloads.md#deletes-and-large-values
    fault-internals.md: architecture.md
    files.md: checking.md#formats
    leases.md: workloads.md#locks-and-leases
    mappings.md: checking.md#check-your-own-log
    nodes.md: faults.md#lost-and-damaged-data
    porcupine.md: jepsen.md#porcupine
    reports.md: failures.md#find-the-cause
    reproduce.md: failures.md#replay
    results.md: reference/stored-files.md
    scale.md: campaigns.md#more-than-one-machine
    secrets.md: failures.md#secrets
    simulator-internals.md: architecture.md
    ssh.md: environments.md#ssh
    vm.md: environments.md#virtual-machine
