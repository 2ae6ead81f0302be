# The commands of a contributor. Two are enough to begin: `make demo` and `make test`.

PYTHON ?= python3
PYTEST_ARGS ?=
FUZZ_ARGS ?=
# The number of days since 1970. It chooses the night's share of each long sweep.
NIGHT ?= $(shell expr $$(date +%s) / 86400)
BASE ?= $(shell git rev-parse --verify --quiet origin/main || echo HEAD)
# Without compiled files every test process would compile all sources again.
export PYTHONDONTWRITEBYTECODE :=
# Quick tests compute. The others often wait for real nodes, so one worker would leave its processor half idle.
WORKERS_PER_PROCESSOR := 1
test-integration test-nightly test-changed test-all: WORKERS_PER_PROCESSOR := 2
JOBS ?= $(shell expr $(WORKERS_PER_PROCESSOR) \* $$(nproc))
VENV := .venv
SETUP := $(VENV)/.setup
TEST_SETUP := $(VENV)/.test-setup
PYTEST = $(VENV)/bin/pytest --numprocesses $(JOBS) --dist worksteal
# This compiles only what has changed.
# Bytecode is for those who set PYTHONDONTWRITEBYTECODE: without it, every agent and daemon would compile its sources.
COMPILE_KERNELS := $(VENV)/bin/python scripts/compile_kernels.py && $(VENV)/bin/python -m compileall -q harness checkers raft_impl src
LOCK := $(VENV)/bin/uv pip compile --quiet --upgrade --universal --python-version 3.11 --generate-hashes --no-annotate \
  --no-emit-index-url --no-emit-find-links --custom-compile-command "make lock" pyproject.toml --group build

.DEFAULT_GOAL := help
.PHONY: help setup test-setup demo test test-integration test-release test-nightly test-changed test-all lint check docs reference fuzz fuzz-models fuzz-queues fuzz-isolation fuzz-promises fuzz-deletes fuzz-watches fuzz-leases fuzz-kernels lock wheel clean

help: ## list the targets
	@echo "make TARGET, where TARGET is one of"
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/  \1\t\2/p' Makefile | expand -t 20

setup: $(SETUP) ## make .venv, compile the checker's kernels, and install missing system packages if root
	@$(COMPILE_KERNELS)

test-setup: $(TEST_SETUP) ## add what only tests, linters and the manual use
	@$(COMPILE_KERNELS)

demo: setup ## test a correct Raft, then a broken one
	$(VENV)/bin/splitbrain demo

# Each test belongs to one of four tiers; see tests/support/plugins/tiers.py.
test: test-setup ## run the quick tests; more options in PYTEST_ARGS="..."
	$(PYTEST) --tier quick --durations 10 --durations-min 1 $(PYTEST_ARGS)

test-integration: test-setup ## run the tests that start nodes or a browser, or take up to a few seconds
	$(PYTEST) --tier integration $(PYTEST_ARGS)

test-release: test-setup ## run the compatibility suite, a sample of mutants, and a real run in each environment
	$(PYTEST) --tier release $(PYTEST_ARGS)

test-nightly: test-setup ## run the tests that are long or need containers; NIGHT=N chooses a seventh of each long sweep
	$(PYTEST) --tier nightly --night $(NIGHT) $(PYTEST_ARGS)

# Exit code 5 means that these files have only quick tests.
test-changed: test-setup ## run all but the quick tests of the folders that have changed since BASE (origin/main, or HEAD)
	@files=$$($(VENV)/bin/python scripts/changed_tests.py "$(BASE)") && if [ -n "$$files" ]; then \
	  $(PYTEST) --tier integration --tier release --tier nightly $$files $(PYTEST_ARGS) || [ $$? = 5 ]; fi

test-all: test-setup ## run every test, with the whole of each sweep
	$(PYTEST) $(PYTEST_ARGS)

lint: test-setup ## check style and types
	$(VENV)/bin/ruff check .
	$(VENV)/bin/ruff format --check .
	$(VENV)/bin/mypy
	$(VENV)/bin/mypy benchmarks scripts/changed_tests.py scripts/compile_kernels.py scripts/generate_reference.py scripts/mkdocs_hooks.py scripts/reference

check: lint test ## run lint and test

docs: test-setup ## build the manual as a site in build/site, and fail on a broken link
	$(VENV)/bin/mkdocs build --strict

reference: test-setup ## generate docs/reference from the code
	$(VENV)/bin/python scripts/generate_reference.py

fuzz: setup ## compare verdicts on random histories with brute force; options in FUZZ_ARGS="--count N --seed S --jobs N"
	PYTHONPATH=tests $(VENV)/bin/python -m support.oracles.fuzz $(FUZZ_ARGS)

fuzz-models: setup ## do the same with models as users write them
	PYTHONPATH=tests $(VENV)/bin/python -m support.oracles.fuzz_models $(FUZZ_ARGS)

fuzz-queues: setup ## compare verdicts on longer histories of queues and stacks with the search
	PYTHONPATH=tests $(VENV)/bin/python -m support.oracles.fuzz_queues $(FUZZ_ARGS)

fuzz-isolation: test-setup ## compare verdicts on transactions with brute force, at every isolation level
	PYTHONPATH=tests $(VENV)/bin/python -m support.oracles.isolation_oracle $(FUZZ_ARGS)

fuzz-promises: setup ## compare verdicts on reentrant locks, total queues, eventual consistency and logs with brute force
	PYTHONPATH=tests $(VENV)/bin/python -m support.oracles.fuzz_promises $(FUZZ_ARGS)

fuzz-deletes: setup ## compare verdicts on registers and sets with deletes with brute force
	PYTHONPATH=tests $(VENV)/bin/python -m support.oracles.fuzz_deletes $(FUZZ_ARGS)

fuzz-watches: setup ## compare verdicts on watches and scans with brute force
	PYTHONPATH=tests $(VENV)/bin/python -m support.oracles.watch_oracle $(FUZZ_ARGS)

fuzz-leases: setup ## compare verdicts on locks and keys with leases with brute force
	PYTHONPATH=tests $(VENV)/bin/python -m support.oracles.lease_oracle $(FUZZ_ARGS)

fuzz-kernels: test-setup ## compare the compiled kernels with the same kernels as plain Python
	PYTHONPATH=tests $(VENV)/bin/python -m support.oracles.fuzz_kernels $(FUZZ_ARGS)

lock: setup ## pin the newest versions that pyproject.toml allows
	$(LOCK) --extra docker --extra ssh --extra databases --extra scale --extra sim --extra report --output-file requirements.lock
	$(LOCK) --all-extras --group docs --group lint --constraint requirements.lock --output-file requirements-test.lock

wheel: ## build dist/*.whl, and remove older ones
	rm -f dist/*.whl
	scripts/wheel "$(PYTHON)" dist

clean: ## remove what make made, and the images; run directories and the record of failed tests stay
	rm -rf $(VENV) dist build src/splitbrain/compiled .mypy_cache .ruff_cache .pytest_cache .hypothesis
	find . -name __pycache__ -prune -exec rm -rf {} +
	scripts/remove-images

$(SETUP): requirements.lock pyproject.toml scripts/system-packages scripts/venv
	scripts/system-packages
	scripts/venv "$(PYTHON)" $(VENV) requirements.lock
	@touch $@

# This includes everything that `setup` installs. Packages are compiled once here, not by every process of the tests.
$(TEST_SETUP): requirements-test.lock requirements.lock pyproject.toml scripts/system-packages scripts/venv
	scripts/system-packages test
	UV_COMPILE_BYTECODE=1 scripts/venv "$(PYTHON)" $(VENV) requirements-test.lock
	@touch $(SETUP) $@
