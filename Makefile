# `make demo` and `make test` do all the set-up: they create .venv and install from PyPI.
PYTHON ?= python3
BIN := .venv/bin
PYTEST_ARGS := -q -n auto --maxprocesses 8 --dist loadgroup --no-loadscope-reorder $(PYTEST_FLAGS)
TESTS := $(BIN)/pytest $(PYTEST_ARGS)
# Most quick tests take milliseconds, so it is cheaper to give each worker whole files.
QUICK_TESTS := $(TESTS) --suite quick --dist loadfile
INSTALL := $(BIN)/python scripts/install.py
# PART limits the long tests to some files or directories, and SHARD=K/N to one of N shards.
SELECTION := $(if $(SHARD),--shard $(SHARD)) $(PART)
BUDGET ?= 30m
# The other benchmarks in bench/performance take hours, or need an older commit to compare with.
BENCHMARKS := scaling checker simulator live_driver
# Installing the package compiles these, so a change to one of them installs it again.
NATIVE_SOURCES := hatch_build.py harness/drivers/live/native/c_sources.py $(wildcard harness/drivers/*/native/*.c apps/*/native/*.c) \
	harness/base/c_types.pxd $(shell grep -rl --include='*.py' 'from cython.cimports' checker harness $(wildcard apps))
# Allow bytecode caching. Without it, each of hundreds of processes recompiles all its imports.
export PYTHONDONTWRITEBYTECODE :=

.PHONY: demo test test-slow real lint check coverage docs reference gallery bench night claims format constraints clean

demo: .venv/ready
	@$(BIN)/weaklink run demo-zookeeper demo-craq --driver live --record
	@echo "Watch a write travel down the chain: $(BIN)/weaklink report --open demo-craq"

test: .venv/ready-dev
	@echo "starting the quick tests ..."
	@$(QUICK_TESTS)

# Two workers share each core here, so a test gets twice the usual time.
test-slow: .venv/ready-dev
	@$(TESTS) --suite slow --timeout 600 -rs $(SELECTION)

# All three suites.
real: .venv/ready-dev
	@$(TESTS) --real -rs $(SELECTION)

lint: .venv/ready-dev
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/lint-imports --no-logo
	$(BIN)/mypy

check: lint
	$(QUICK_TESTS) -m "not live"

coverage: .venv/ready-dev
	@rm -rf build/coverage
	@$(BIN)/coverage run -m pytest $(PYTEST_ARGS); status=$$?; \
		$(BIN)/coverage combine -q && $(BIN)/coverage report && $(BIN)/coverage html && exit $$status

docs: .venv/ready-docs
	@rm -rf build/site
	@$(BIN)/sphinx-build --quiet --fail-on-warning --fresh-env --conf-dir docs/site --doctree-dir build/doctrees . build/site
	@echo "open build/site/index.html"

reference: .venv/ready-dev
	$(BIN)/weaklink schema >docs/generated/plan.schema.json
	$(BIN)/python -m docs.site.write_references

gallery: .venv/ready-dev
	$(BIN)/python -m scripts.draw_gallery

bench: .venv/ready-dev
	@for b in $(BENCHMARKS); do echo "== $$b"; $(BIN)/python -m bench.performance.$$b || exit 1; done

night: .venv/ready-dev
	@mkdir -p results
	@$(TESTS) --night $(BUDGET) --basetemp results/night

claims: .venv/ready-dev
	@$(BIN)/python -m bench.papers --table docs/generated/papers.md

format: .venv/ready-dev
	$(BIN)/ruff check --fix . ; $(BIN)/ruff format .

# Existing pins are kept where possible. To upgrade them all: make constraints UV_FLAGS=--upgrade
# uv ignores pip's configuration, so set UV_DEFAULT_INDEX if you use a mirror.
constraints: .venv/bin/pip
	@$(BIN)/python -m pip install -q --disable-pip-version-check uv
	@$(BIN)/uv pip compile --quiet pyproject.toml --extra dev --universal --python-version 3.11 \
		--no-annotate --custom-compile-command "make constraints" --output-file constraints.txt $(UV_FLAGS)

# pip is the last thing that venv creates, so an environment without it is incomplete.
.venv/bin/pip:
	@$(PYTHON) scripts/check_python.py
	@echo "creating .venv ..."
	@$(PYTHON) -m venv --clear .venv

.venv/ready: pyproject.toml $(NATIVE_SOURCES) .venv/bin/pip
	@echo "installing weaklink and its dependencies into .venv ..."
	@$(INSTALL) -e .
	@touch $@

.venv/ready-dev: pyproject.toml constraints.txt $(NATIVE_SOURCES) .venv/bin/pip
	@echo "installing weaklink and the test tools into .venv ..."
	@$(INSTALL) -c constraints.txt -e '.[dev]'
	@touch $@ .venv/ready

.venv/ready-docs: pyproject.toml .venv/bin/pip
	@echo "installing weaklink and the documentation tools into .venv ..."
	@$(INSTALL) -e '.[docs]'
	@touch $@

clean:
	rm -rf .venv build .pytest_cache .mypy_cache .ruff_cache .import_linter_cache .hypothesis
	find checker harness $(wildcard apps) -name '*.so' -delete
