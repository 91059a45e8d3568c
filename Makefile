# Every target does its own set-up: it installs what it needs into a virtual environment, in the
# versions of constraints/. Needed: Python 3.14 or newer, and make.
#
# PYTHON chooses the interpreter (make test PYTHON=/opt/python/bin/python3). Left empty, it is the
# first of these that runs, is new enough and can make environments. The version in .python-version
# comes first, because rocksdict, the RocksDB engine's library, has no build for a newer one.
PYTHON ?=
OLDEST := $(shell cat .python-version)
NEWEST := 3.15
CANDIDATES := $(or $(PYTHON),python$(OLDEST) python$(NEWEST) python3)

VENV := .venv
PY := $(VENV)/bin/python
LOCK := constraints/locked.txt
# Most modules of these packages are never imported, and compiling them is most of the time.
INSTALL = PIP_CONSTRAINT=$(LOCK) PIP_BUILD_CONSTRAINT=$(LOCK) $(PY) -m pip install -q --no-compile
# A file $(HAS)-test says that the environment has the extra `test`.
HAS := $(VENV)/.has

# An environment is made again if it was moved or copied here, or if PYTHON names another build.
IDENTITY := -c 'import os, sys; print(os.getcwd(), sys.version)'
$(shell now=$$($(or $(PYTHON),$(PY)) $(IDENTITY) 2>/dev/null); \
    [ "$$now" = "$$(cat $(VENV)/.identity 2>/dev/null)" ] || rm -f $(PY))

# If pytest finds a plug-in by itself, it rewrites the assertions of that whole package. It would
# compile all of dynamokv and Hypothesis a second time.
PLUGINS := dynamokv.testing.plugin _hypothesis_pytestplugin pytest_asyncio.plugin \
    pytest_benchmark.plugin pytest_timeout
OPTIONS := -q --disable-plugin-autoload $(PLUGINS:%=-p %) --benchmark-disable
PYTEST = $(PY) -m pytest $(OPTIONS)
PARALLEL := -p xdist -n auto --dist=worksteal
PLAIN := not chaos and not program and not site
QUICK_TESTS = $(PYTEST) $(PARALLEL) -m 'not slow and $(PLAIN)' -rfEs tests
# The longer targets take folders of tests/: make test-slow ONLY='api cli', or EXCEPT=storage.
FOLDERS = $(or $(ONLY:%=tests/%),tests)
LONG_TESTS = $(PYTEST) $(PARALLEL) $(EXCEPT:%=--deselect=tests/%/)
# Each process of pytest collects all that it is given, so it gets only the files with a mark. Those
# of upgrades get theirs from tests/upgrade/cases.py.
marked = -m $(1) $$(grep -rl --include='test_*.py' -e 'mark\.$(1)' -e 'upgrade\.cases' $(FOLDERS) | sort)

# The packages whose own tests have to reach every branch (the source list in pyproject.toml).
COVERED := $(addprefix tests/,causality merkle protocol records ring wire)
EXAMPLES := cart orders bookmarks sessions flags chat django_site

# What meets the packages underneath: bytes, values, sockets, engines, and the adapters.
LOWEST := $(addprefix tests/wire/test_,codec.py frame.py golden.py) tests/transport/test_zeromq.py \
    tests/storage/test_conformance.py tests/api/serializers/test_values.py tests/api/serializers/test_serializers.py \
    tests/api/three/test_keys.py tests/api/plumbing/sessions/test_interrupts.py tests/test_surface.py \
    tests/contrib/test_flask_side_by_side.py
ADAPTERS := $(patsubst %,tests/contrib/test_%.py,cachelib celery celery_chords channel_layer django \
    fastapi key_value limits opentelemetry socketio)

# What threads share without a lock, and what meets the compiled packages.
NOGIL := tests/api/test_threads.py tests/runtime/threads/test_thread.py tests/wire/test_golden.py \
    tests/storage/test_conformance.py tests/api/three/test_keys.py

# The caller's own Python settings stay out of the environment, and pip does not advertise. Without
# the bytecode of the last run, each of the many processes of the tests compiles all that it imports.
unexport PYTHONPATH PYTHONHOME VIRTUAL_ENV PYTHONDONTWRITEBYTECODE
export PIP_USER := 0
export PIP_DISABLE_PIP_VERSION_CHECK := 1

.DEFAULT_GOAL := help
.PHONY: help install demo examples test test-changed test-slow coverage test-all programs chaos
.PHONY: everything check docs conformance mac newest lowest lowest-tests nogil nogil-tests
.PHONY: sim reworded mutants model nemesis fuzz bench figures scale format lock clean
.NOTPARALLEL:

help: ## this list
	@echo 'make TARGET, where TARGET is one of:'
	@sed -n 's/^\([a-z%-]*\):[^#]*## /  \1|/p' Makefile | awk -F'|' '{ printf "%-14s %s\n", $$1, $$2 }'

install: $(HAS)-dev $(HAS)-bytecode ## only the environment, with the development tools

demo: $(HAS)-library ## start a small ring on this machine and show what it does
	@$(PY) -m dynamokv demo

examples: $(HAS)-test ## seven small web services whose instances are members, under faults and restarts
	@for service in $(EXAMPLES); do \
	    printf '\n%s\n' "examples/$$service"; $(PY) examples/$$service/demo.py || exit 1; \
	done

# Tests

# A test that is listed at the end for its duration may need the mark `slow`.
test: $(HAS)-bytecode ## the quick tests
	$(QUICK_TESTS) --durations=5 --durations-min=3

test-changed: BASE ?= HEAD
test-changed: install ## all tests of the folders that differ from BASE=HEAD, also the slow ones
	@$(PY) -m tests.changed '$(BASE)' $(OPTIONS) $(PARALLEL) -m 'not chaos and not site'

# One test plays a seed on two Pythons, once `make python3.15` has made the second environment.
test-slow: export OTHER_PYTHON ?= $(wildcard .venv-python$(NEWEST)/bin/python)
test-slow: install ## the tests that neither `make test` nor `make coverage` runs
	$(LONG_TESTS) -m 'slow and not measured and $(PLAIN)' $(FOLDERS)

coverage: $(HAS)-bytecode ## the tests of the pure packages, which must reach every branch
	$(PY) -m coverage erase
	$(PY) -m coverage run -m pytest $(OPTIONS) $(PARALLEL) -m 'measured and $(PLAIN)' \
	    --timeout=1800 $(COVERED)
	$(PY) -m coverage combine -q
	$(PY) -m coverage report

test-all: test test-slow coverage ## the quick tests, the slow tests and the coverage

programs: $(HAS)-dev $(if $(filter tests tests/servers,$(FOLDERS)),$(HAS)-servers) ## the tests that run whole programs: benchmarks, examples, servers, upgrades
	$(LONG_TESTS) $(call marked,program)

chaos: $(HAS)-dev ## the long tests, in which members are killed for minutes; SOAK=20 for hours
	$(LONG_TESTS) $(call marked,chaos)

# SUITES names some of tests/conformance/suites/, and EXCEPT leaves some out.
conformance: $(HAS)-dev ## other libraries' own tests, against our adapters on a real ring
	@$(PY) -m tests.conformance $(SUITES) --except $(EXCEPT)

everything: ## all tests and mutants, and fresh seeds; goes on after a failure
	@.ci/run; usual=$$?; .ci/run --long && exit $$usual

check: $(HAS)-dev ## lint, format, types, layers, sizes
	$(PY) -m ruff check .
	$(PY) -m ruff format --check .
	$(PY) -m mypy dynamokv examples benchmarks tests/examples/typed_program.py
	$(VENV)/bin/lint-imports --no-logo
	$(PYTEST) tests/test_tidy.py

docs: $(HAS)-dev ## build the documentation as a site with search, in build/site, and check it
	NO_MKDOCS_2_WARNING=1 $(PY) -m mkdocs build
	$(PYTEST) -m site tests/test_site.py
	@echo 'To read it at http://127.0.0.1:8000, run: $(PY) -m http.server -b 127.0.0.1 -d build/site'

# Other versions and systems

# $(call on,3.15) runs make with that Python, in an environment that is named after the target.
on = @python=$$(.ci/python $(1)) && $(MAKE) --no-print-directory PYTHON="$$python" VENV=.venv-$@

python%: ## the demo and the quick tests, or TARGETS, on another Python: `make python3.15`
	$(call on,$*) $(or $(TARGETS),demo test)

mac: $(HAS)-bytecode ## the demo and the quick tests without what only Linux has
	.ci/like-a-mac $(PY) -m dynamokv demo
	.ci/like-a-mac $(QUICK_TESTS)

newest: ## the quick tests with today's release of each package; no other target floats
	rm -rf .venv-$@
	$(call on,$(NEWEST)) LOCK= test

lowest: ## a slice of the tests, on the oldest Python and packages that are supported
	$(call on,$(OLDEST)) LOCK=constraints/lowest.txt lowest-tests

lowest-tests: $(PY)
	@$(INSTALL) -e . -r $(LOCK)
	$(PYTEST) $(LOWEST)
	$(PYTEST) -m 'not slow and $(PLAIN)' $(ADAPTERS)

nogil: ## a slice of the tests, on free-threaded Python
	$(call on,3.14t) nogil-tests

# Other test packages would turn the GIL back on.
nogil-tests: $(PY)
	@$(INSTALL) -e . hypothesis pytest-asyncio pytest-benchmark pytest-timeout
	$(PYTEST) $(NOGIL)

# Faults (docs/internals/fault-tests.md)

sim: $(HAS)-test ## whole rings under virtual time and faults: KIND=atomic, SEEDS=50, SEED=7, MINUTES=5
	@$(PY) -m tests.simulation $(KIND) $(SEEDS:%=--seeds %) $(SEED:%=--seed %) $(MINUTES:%=--minutes %)

reworded: $(HAS)-test ## the protocol's tests and 50 seeds, with every error text of the core changed
	@$(PY) -m tests.rewording

mutants: $(HAS)-test ## take safeguards out one at a time: a checker or a test must miss each
	@$(PY) -m tests.simulation.mutants --only $(ONLY) --except $(EXCEPT)

model: $(HAS)-test ## all orders of three events, for the table that decides which ring serves
	@$(PY) -m tests.protocol.membership.joining.model

NEMESIS_faults = tests.nemesis --seconds $(SECONDS)
NEMESIS_regions = $(NEMESIS_faults) --regions $(REGIONS)
NEMESIS_platform = tests.nemesis.platform operate --seconds $(SECONDS)
NEMESIS_split = tests.nemesis.split
NEMESIS_scale-in = tests.nemesis.platform scale-in
nemesis: MODE ?= faults
nemesis: SECONDS ?= 300
nemesis: REGIONS ?= 2
nemesis: $(HAS)-test ## real processes under faults, or MODE=platform, regions or split, for SECONDS=300; needs root
	@$(PY) -m $(or $(NEMESIS_$(MODE)),$(error MODE is faults, regions, split, platform or scale-in)) \
	    $(SEED:%=--seed %)

fuzz: SECONDS ?= 600
fuzz: $(HAS)-test $(HAS)-fuzz ## look for input that breaks a parser: SECONDS=600 for each of them
	@$(PY) -m tests.fuzz --guided --seconds $(SECONDS)

# Tools

bench: $(HAS)-test $(HAS)-bench ## YCSB, beside Redis, etcd and MongoDB where they are installed
	@$(PY) -m benchmarks ycsb

figures: $(HAS)-dev $(HAS)-bench ## measure all figures of the documentation; needs root and an idle hour
	@$(PY) -m benchmarks.published

scale: $(HAS)-test ## what a ring costs its members as it grows, in virtual time
	@$(PY) -m benchmarks scale --write-docs

format: $(HAS)-dev ## apply ruff's fixes and formatting
	$(PY) -m ruff check --fix-only .
	$(PY) -m ruff format .

lock: $(PY) ## write constraints/ again, after a change of the packages in pyproject.toml
	@$(PY) -m pip install -q packaging uv
	$(PY) -m tests.constraints

clean: ## remove the environments, caches and build products
	rm -rf $(VENV) .venv-* .pythons build dist
	rm -rf .coverage .coverage.* htmlcov .benchmarks .hypothesis .conformance
	rm -rf .import_linter_cache .mypy_cache .pytest_cache .ruff_cache
	find . -name .git -prune -o \( -name __pycache__ -o -name '*.egg-info' \) -prune -exec rm -rf {} +

# Set-up

$(HAS)-library: pyproject.toml $(LOCK) $(PY)
	@echo 'Installing dynamokv into $(VENV) ...'
	@$(INSTALL) -e .
	@touch $@

$(addprefix $(HAS)-,test dev bench fuzz): $(HAS)-%: pyproject.toml $(LOCK) $(PY)
	@echo 'Installing dynamokv[$*] into $(VENV) ...'
	@$(INSTALL) -e '.[$*]'
	@touch $(HAS)-library $@

# Without their bytecode, each process of a parallel run would compile all tests at the same time.
# Here each imports half of the files, and collects no test. What cannot be imported is reported by
# the run that follows.
$(HAS)-bytecode: $(HAS)-test
	@echo 'Compiling the tests ...'
	@$(PY) -m compileall -qq -j 0 dynamokv || :
	@for others in '[a-ot-z]' '[!a-ot-z]'; do \
	    $(PYTEST) --collect-only -o python_functions= --ignore-glob="tests/$$others*" >/dev/null & \
	done; wait
	@touch $@

# uWSGI has no wheels, and needs a C compiler. The tests of a server that is missing are skipped.
$(HAS)-servers: $(HAS)-dev
	@echo 'Installing granian, hypercorn and uWSGI into $(VENV) ...'
	@for server in granian hypercorn uwsgi; do \
	    $(INSTALL) --only-binary=granian $$server || echo "SKIPPED: $$server"; \
	done
	@touch $@

# A candidate may be on the PATH and still not run (a version manager's shim), be too old, or come
# without the parts of the standard library that make environments (Debian packs them separately).
$(PY):
	@found=; bare=; \
	runs() { "$$@" >/dev/null 2>&1; }; \
	for candidate in $(CANDIDATES); do \
	    runs $$candidate -c 'import sys; sys.exit(sys.version_info < (3, 14))' || continue; \
	    if runs $$candidate -c 'import ensurepip, venv'; then found=$$candidate; break; fi; \
	    bare=$${bare:-$$candidate}; \
	done; \
	if [ -z "$$found" ] && [ -n "$$bare" ]; then \
	    version=$$($$bare -c 'import sys; print("%d.%d" % sys.version_info[:2])'); \
	    echo "make: $$bare cannot make virtual environments; install its venv package" \
	        "(on Debian or Ubuntu: apt install python$$version-venv, or python3-venv)" >&2; \
	    exit 1; \
	elif [ -z "$$found" ]; then \
	    echo "make: no Python $(OLDEST) or newer found (tried: $(CANDIDATES));" \
	        "install one, or run: make PYTHON=/path/to/python3" >&2; \
	    exit 1; \
	fi; \
	echo "Making $(VENV) with $$found ..."; \
	trap 'rm -rf $(VENV); exit 1' INT TERM; \
	$$found -m venv --clear $(VENV) || { rm -rf $(VENV); exit 1; }
	@$(PY) $(IDENTITY) > $(VENV)/.identity
