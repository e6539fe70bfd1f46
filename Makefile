# Everything that is done to this project, one target each; `make help` lists them.
#
# Every target that needs tools depends on the stamp in .venv, hence sets everything up by itself on a machine that
# has nothing but Python >= 3.11, make and git. The stamp is redone when pyproject.toml changes. A .venv that
# is there already is used and added to, never removed (`make distclean` does that).

PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
STAMP  := $(VENV)/.paxos-rsm-stamp

# Test processes at once. Four, because integration tests often wait. More would cost time: each process collects all
# tests. The tests of a file stay in one process. Files start in the order of tests/conftest.py.
# `make test PYTEST_WORKERS=1` runs them one after the other.
PYTEST_WORKERS ?= 4
PYTEST_ARGS    ?=
TESTS          := tests
PYTEST := $(BIN)/pytest -q $(if $(filter-out 1,$(PYTEST_WORKERS)),-n $(PYTEST_WORKERS) --dist loadfile \
    --no-loadscope-reorder) $(PYTEST_ARGS)

# What needs etcd's own programs is for `make test-etcd`, what needs other clients for `make test-interop`.
ETCD_TESTS := tests/etcd
# What tries several times as many cases in `make test-cases` (tests/forms.py), and the same ones in every run.
MANY_CASES := $(addprefix tests/,fuzz/test_fuzz.py model/test_machine.py sim/test_slice.py \
    unit/core/paxos/test_partial_connectivity.py unit/core/paxos/test_duel.py unit/core/paxos/test_node.py \
    unit/lab/checks/test_access_reference.py unit/lab/sim/test_losses.py unit/lab/sim/test_server.py \
    unit/lab/sim/test_simulation.py unit/lab/sim/test_snapshots.py unit/lab/sim/test_nemesis.py \
    unit/checker/test_linearizability.py unit/wire/test_beside_h2.py unit/core/wal/test_crash_images.py \
    unit/core/wal/test_recovery.py unit/core/wal/test_repair.py \
    unit/core/datadir/test_snapshot_files.py unit/core/datadir/test_verify.py \
    unit/objects/machine/test_object_folder.py unit/machines/kv/test_large_deletion.py \
    unit/objects/machine/test_any_object.py unit/machines/kv/test_sorted_ranges.py unit/etcd/watch/test_watch_hub_model.py \
    unit/lab/sim/test_copies.py unit/lab/sim/test_slow_disks.py \
    unit/objects/test_stubs.py unit/objects/state/test_encodings.py)
# The same for real servers, which never repeat exactly.
MANY_SERVERS := tests/integration/test_bursts.py tests/integration/test_troubled_servers.py \
    tests/unit/client/test_interrupted.py

# What calls other packages, so that their versions may make a difference.
PACKAGE_TESTS := $(addprefix tests/,unit/cli unit/client unit/core/codec unit/server unit/core/transport unit/wire unit/test_package.py \
    unit/objects/test_methods.py unit/objects/state/test_shapes.py \
    integration/test_command_line.py integration/test_gateway.py)

# What depends on the interpreter: it reads code and annotations, or uses threads, event loops, processes or TLS.
PYTHON_TESTS := $(addprefix tests/,pythons test_private_names.py compatibility unit/objects unit/recipes unit/client \
    unit/server unit/testing unit/lab/local unit/util/test_structs.py unit/test_shared_server.py unit/util/tls/test_tls.py \
    unit/test_package.py unit/objects/machine/test_object_machine.py unit/objects/machine/test_forms_in_log.py \
    unit/objects/machine/test_any_upgrade.py sim integration/test_shared_server.py integration/test_client_surroundings.py \
    integration/test_user_machine.py integration/test_tls.py)

# What starts the commands of the manual and the files of deploy/ as their users do.
MANUAL_TESTS := $(patsubst %,tests/integration/test_%.py,reader application_page discovery_page operations_page \
    security_page alerts container kubernetes prometheus systemd units validators) \
    tests/unit/testing/test_testing_page.py

# What changes the release, the class or the certificates of real servers, one after the other.
UPGRADE_TESTS := $(patsubst %,tests/integration/test_%.py,mixed_versions class_changes tls)

NOT_FOREIGN := $(ETCD_TESTS:%=--ignore %) --ignore tests/interop --ignore tests/kubernetes

# What the style tools look at; folders that are not there (yet) are left out.
CODE := $(wildcard paxos_rsm tools tests benchmarks examples)
# What is typed. Tests need no annotations.
SOURCE := $(filter-out tests,$(CODE))

export PIP_DISABLE_PIP_VERSION_CHECK := 1
# Tests start hundreds of processes: where this is set, each compiles the whole package again (`make clean` removes
# what is kept).
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help setup demo test test-manual test-upgrades test-unit test-integration test-long test-cases test-lowest test-pythons test-etcd test-interop \
        test-kubernetes campaigns sim worlds model fuzz mutants crash-images chaos bench bench-peers docs check lint types floors check-gen fmt gen hooks build release clean distclean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z][a-z-]*:.*## / { printf "  make %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: $(STAMP) ## make .venv with everything in it (every other target does so by itself)

demo: $(STAMP) ## three servers, a killed leader, a restart: shows that no acknowledged write is lost
	$(BIN)/paxos-rsm demo

test: $(STAMP) ## the tests of the code (PYTEST_WORKERS=1: one after the other; PYTEST_ARGS='-k lease -x' goes to pytest)
	@echo "running the tests: about five minutes on two cores, less on more"
	@# On the first run, pytest compiles every test file. Two processes do so here, instead of each one for itself.
	@test -d tests/__pycache__ || { echo "compiling the tests: once, up to two minutes without output"; \
	    find tests -name 'test_*.py' | sort | xargs -n 90 -P 2 $(BIN)/pytest -q --collect-only >/dev/null 2>&1; } || true
	@echo "collecting the tests: up to a minute until the first dot, and then one for each test"
	$(PYTEST) $(TESTS) $(NOT_FOREIGN) $(addprefix --ignore ,$(MANUAL_TESTS) $(UPGRADE_TESTS))

test-manual: $(STAMP) ## types the commands of the manual, and starts the files of deploy/
	$(PYTEST) $(MANUAL_TESTS)

test-upgrades: $(STAMP) ## changes real servers one by one under load: from each release, to other classes, to TLS
	$(PYTEST) $(UPGRADE_TESTS)

test-unit: $(STAMP) ## the tests that start no server processes
	$(PYTEST) tests $(NOT_FOREIGN) -m 'not integration'

test-integration: $(STAMP) ## the tests with real server processes
	$(PYTEST) tests $(NOT_FOREIGN) -m integration

test-long: test-cases ## the long forms: many more seeds, then full disks, bursts and restarts of real servers
	PAXOS_RSM_LONG_TESTS=1 $(BIN)/pytest -q tests/integration -m slow $(PYTEST_ARGS)
	PAXOS_RSM_LONG_TESTS=1 $(PYTEST) $(MANY_SERVERS)

test-cases: $(STAMP) ## the long forms that are the same in every run, without time limits
	PAXOS_RSM_LONG_TESTS=1 $(PYTEST) --timeout 0 $(MANY_CASES)

test-lowest: ## what calls other packages, with the oldest ones that pyproject.toml allows, in build/lowest
	@mkdir -p build
	@sed -nE '/^dev =/q; s/^ *"([a-z0-9-]+)>=([0-9.]+).*/\1==\2/p' pyproject.toml >build/lowest.txt
	$(MAKE) test VENV=build/lowest PIP_ARGS='-c build/lowest.txt' TESTS='$(PACKAGE_TESTS)'

test-pythons: $(STAMP) ## what depends on the interpreter, with each other Python of pyenv and PATH, in build/py3*
	@set -e; mkdir -p build; $(BIN)/python tools/pythons.py >build/pythons.txt; \
	test -s build/pythons.txt || { echo "NOT RUN: pyenv and PATH have no other version of Python"; exit 0; }; \
	others=; red=; \
	while read -r version python <&3; do \
	    printf '\n== %s\n' "$$("$$python" --version)"; \
	    $(MAKE) --no-print-directory setup PYTHON="$$python" VENV=build/py$$version; \
	    $(MAKE) --no-print-directory test VENV=build/py$$version TESTS='$(PYTHON_TESTS)' || red="$$red py$$version"; \
	    others="$$others build/py$$version/bin/python"; \
	done 3<build/pythons.txt; \
	printf '\n== all versions together\n'; \
	TEST_PYTHONS="$$others" $(BIN)/pytest -q tests/pythons/test_together.py || red="$$red together"; \
	test -z "$$red" || { echo "failed:$$red" >&2; exit 1; }

test-etcd: $(STAMP) ## etcd's own etcdctl against us, and a real etcd beside us (Debian: etcd-server, etcd-client)
	@for tool in "$${ETCD:-etcd}" "$${ETCDCTL:-etcdctl}"; do command -v "$$tool" >/dev/null || { \
	    echo "test-etcd needs $$tool, which is not there: apt-get install -y etcd-server etcd-client" >&2; \
	    echo "(or name one: make test-etcd ETCD=path ETCDCTL=path)" >&2; exit 1; }; done
	$(BIN)/pytest -q -n 2 --dist loadfile $(PYTEST_ARGS) $(ETCD_TESTS)

test-interop: $(STAMP) ## foreign gRPC clients and servers against ours; installs what it can (ETCDCTL35=path)
	INTEROP_INSTALL=1 $(BIN)/pytest -q $(PYTEST_ARGS) tests/interop

test-kubernetes: $(STAMP) ## a real API server on our servers (KUBE_APISERVER=path); with kubeadm and kubectl beside it, also their page
	@command -v "$${KUBE_APISERVER:-kube-apiserver}" >/dev/null || { \
	    echo "test-kubernetes needs $${KUBE_APISERVER:-kube-apiserver}, which is not there." >&2; \
	    echo "Take the program from a release of Kubernetes: make test-kubernetes KUBE_APISERVER=path" >&2; exit 1; }
	$(BIN)/pytest -q $(PYTEST_ARGS) tests/kubernetes

# Each uses all cores. What CI runs must take at most 40 minutes on two cores. A third of that is a reserve.
campaigns: $(STAMP) ## fuzzing, simulator, worlds and long forms with fixed seeds: half an hour on two cores
	@red=; \
	run() { \
	    printf '\n== %s\n' "$$1"; began=$$(date +%s); \
	    $(MAKE) --no-print-directory "$$@" || red="$$red $$1"; \
	    printf '== %s: %d s\n' "$$1" $$(($$(date +%s) - began)); \
	}; \
	run fuzz FUZZ_ARGS='--inputs 1000000 --seed 77'; \
	run sim SIM_ARGS='--seeds 1000 --no-coverage'; \
	run worlds WORLDS_ARGS=1-5; \
	run test-cases; \
	test -z "$$red" || { echo "failed:$$red" >&2; exit 1; }

sim: $(STAMP) ## the simulator: 2,000 seeds of 5,000 events, nothing left out (SIM_ARGS='--first 100001 --seeds 500')
	$(BIN)/paxos-rsm sim --seeds 2000 --events 5000 $(SIM_ARGS)

worlds: $(STAMP) ## whole programs with servers and clients under faults: 20 seeds of each (WORLDS_ARGS='1-1000 cashier')
	$(BIN)/python -m tests.campaigns.worlds $(or $(WORLDS_ARGS),1-20)

model: $(STAMP) ## the key-value machine beside a naive model of etcd's rules: 10,000 examples (MODEL_EXAMPLES=50000)
	MODEL_EXAMPLES=$${MODEL_EXAMPLES:-10000} $(BIN)/pytest -q tests/model $(PYTEST_ARGS)

mutants: $(STAMP) ## plant bugs, each of which the simulator must find (MUTANTS_ARGS='--only NAME --limit 500')
	$(BIN)/python -m tests.mutants --workers 2 $(MUTANTS_ARGS)

crash-images: $(STAMP) ## 10,000 disks as a crash leaves them, 2,500 with a flipped bit: each must start or say why not
	CRASH_IMAGES=$${CRASH_IMAGES:-10000} $(BIN)/pytest -q -s tests/unit/core/wal/test_crash_images.py $(PYTEST_ARGS)

chaos: $(STAMP) ## break real servers for five minutes and check every answer (CHAOS_ARGS='--only leader-kill --times 50')
	$(BIN)/paxos-rsm chaos $(CHAOS_ARGS)

fuzz: $(STAMP) ## feed every decoder with 2,000,000 bad inputs (FUZZ_ARGS='--inputs 100000 --target kv-command --seed 7')
	$(BIN)/python -m tests.fuzz --inputs 2000000 $(FUZZ_ARGS)

bench: $(STAMP) ## measure loads and a killed leader against a local cluster (BENCH_ARGS='--runs 1 --seconds 2')
	$(BIN)/python benchmarks/run.py $(BENCH_ARGS)
	$(BIN)/python benchmarks/failover.py --kills 10

bench-peers: $(STAMP) ## us beside etcd, taking turns (ETCD=path names one; PEERS_ARGS='--rows rate-1000 --rounds 2')
	$(BIN)/python -m benchmarks.peers $(PEERS_ARGS)

check: lint types floors check-gen ## everything that CI checks before the tests

lint: $(STAMP) ## formatting and lint (ruff), nothing is changed
	$(BIN)/ruff format --check $(CODE)
	$(BIN)/ruff check $(CODE)

types: $(STAMP) ## mypy --strict on the source; tests need no annotations
	$(BIN)/mypy --strict $(SOURCE)

floors: $(STAMP) ## imports point down only (import-linter, .importlinter)
	$(BIN)/lint-imports --no-cache

check-gen: $(STAMP) ## the committed stubs are what the protos say
	$(BIN)/python tools/gen_protos.py --check

fmt: $(STAMP) ## format, and mend what lint can mend
	$(BIN)/ruff check --fix $(CODE)
	$(BIN)/ruff format $(CODE)

gen: $(STAMP) ## make paxos_rsm/_proto from protos/
	$(BIN)/python tools/gen_protos.py

hooks: $(STAMP) ## run `make check` before each commit (pre-commit)
	$(BIN)/pre-commit install

docs: $(STAMP) ## the reference of the Python API, from the docstrings, into build/docs
	$(BIN)/python tools/reference.py --docformat restructuredtext -o build/docs paxos_rsm paxos_rsm.errors paxos_rsm.client \
	    paxos_rsm.machines.base paxos_rsm.config paxos_rsm.checker paxos_rsm.testing.simulation \
	    paxos_rsm.local.cluster paxos_rsm.testing.pytest_plugin

build: $(STAMP) ## the wheel, into dist/, in place of earlier ones
	rm -f dist/paxos_rsm-*
	$(BIN)/python -m build --wheel --no-isolation

release: $(STAMP) ## commit, tag and build a release, and record what it promises (VERSION=0.2.0); pushes nothing
	$(BIN)/python tools/release.py '$(VERSION)'
	$(MAKE) --no-print-directory build
	$(BIN)/python -m build --sdist --no-isolation
	$(BIN)/python -m tests.compatibility.record $$(git rev-parse --short=8 HEAD)
	@echo "Complete and commit the new folder in tests/compatibility/ (docs/DEVELOPMENT.md), then: git push --follow-tags"

clean: ## remove caches and build products
	rm -rf build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
	find $(CODE) -name __pycache__ -type d -prune -exec rm -rf {} +

distclean: clean ## clean, and remove .venv
	rm -rf $(VENV)

$(STAMP): pyproject.toml
	@if [ ! -e $(VENV) ]; then \
	    $(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null || { \
	        echo "paxos_rsm needs Python 3.11 or newer, and '$(PYTHON)' is not: name one with 'make PYTHON=python3.12'" >&2; \
	        exit 1; }; \
	    echo "making $(VENV) with $$($(PYTHON) --version)"; \
	    $(PYTHON) -m venv $(VENV) || { \
	        rm -rf $(VENV); \
	        echo "'$(PYTHON) -m venv' failed: on Debian and Ubuntu, install the package python3-venv" >&2; \
	        exit 1; }; \
	fi
	@$(BIN)/python -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null || { \
	    echo "$(VENV) has no working Python 3.11 or newer: remove it ('make distclean') and try again" >&2; exit 1; }
	@echo "installing paxos_rsm and its tools into $(VENV): once, a minute or two"
	@$(BIN)/python -m pip install -q $(PIP_ARGS) -e '.[cli,auth,tls,dev]'
	@touch $@
