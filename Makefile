# Common development tasks. `make` without arguments lists them.
#
# The dev profile is used for everything except measurements and releases, which need optimised builds:
# see docs/decisions/0002 and 0047.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
# Cargo already uses all cores, and tests need them for themselves.
.NOTPARALLEL:
MAKEFLAGS += --no-print-directory

# CI starts from a fresh clone, but keeps its build output. Developers build in ./target.
ifeq ($(CI),true)
export CARGO_TARGET_DIR ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/trilith/target
# CI compares with Redis under fixed seeds. Developers get random seeds.
export TRILITH_DIFFERENTIAL_SEEDS ?= 16609,624285,728038,166251
endif
BINARIES := $(abspath $(or $(CARGO_TARGET_DIR),target))/debug
OPTIMISED := $(abspath $(BINARIES)/../optimised)
# Profile-guided optimisation of measured and released programs, for example: make release PGO=yes
export PGO ?=

# Arguments of many targets, for example: make run ARGS="--nodes 5"
ARGS ?=
.PHONY: help
help: ## List all targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "make %-14s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

.PHONY: prerequisites
prerequisites:
	@scripts/prerequisites.sh

# Additional programs for tests and benchmarks: a real Redis, a browser, and Redis clients.
.PHONY: test-prerequisites
test-prerequisites:
	@scripts/prerequisites.sh tests
	@e2e/clients/prepare.sh >/dev/null

.PHONY: run
run: prerequisites console ## Build, and start a cluster of three nodes on this machine; Ctrl-C stops it
	@[ -e '$(BINARIES)/trilith-node' ] || echo 'Building trilith and trilith-node. The first build takes about 13 minutes on two cores.'
	@cargo build --locked --package cli --package server --bins
	@printf '\nIn another terminal, add trilith to the PATH:\n\n    export PATH="%s:$$PATH"\n\n' '$(BINARIES)'
	@exec '$(BINARIES)/trilith' dev $(ARGS)

.PHONY: shop
shop: binaries ## Open the example shop on the cluster that `make run` started
	@exec '$(BINARIES)/trilith-shop' $(ARGS)

# Builds all packages together. A selection of packages would enable other features, and their
# dependencies would be built again. The packages of `make run` have the same features: see
# scripts/deny.sh.
.PHONY: binaries
binaries: prerequisites console
	@cargo build --locked --workspace --exclude fuzz --bins

.PHONY: optimised
optimised: prerequisites console
	@scripts/optimised.sh trilith trilith-node trilith-bench trilith-bench-client

.PHONY: console
console: ## Build the web console, if Node.js is installed
	@console/build.sh

# The arguments are names of languages, for example: make clients ARGS="go python"
.PHONY: clients
clients: ## Build the clients in other languages whose tools are installed
	@CARGO_TARGET_DIR='$(abspath $(BINARIES)/..)' clients/build.sh $(ARGS)

# Uses the system's browser and three nodes. Each width has its own cluster, because nodes that were killed
# too often are reported as a problem. For example:
#     make console-tests WIDTHS=wide ARGS=monitor
WIDTHS ?= wide narrow

.PHONY: console-tests
console-tests: binaries test-prerequisites ## Test the console in a browser
	@cd console; [ -d node_modules ] || { echo 'skipped: the tests of the console need Node.js' >&2; exit; }; \
		for width in $(WIDTHS); do TRILITH_PROGRAMS='$(BINARIES)' npx playwright test --project="$$width" $(ARGS); done

# Tests that need a Kubernetes cluster or a browser are run by `make e2e`. The scenarios wait for
# timeouts half of the time. Models, simulations and the compiler do not depend on the clock, so they run
# meanwhile.
SIMULATIONS ?= models simulation-tests

.PHONY: test
test: binaries ## Run all tests that need only this machine
	@scripts/beside.sh '$(MAKE) e2e-processes api' '$(MAKE) $(SIMULATIONS) unit-tests ARGS=--no-run'
	@$(MAKE) unit-tests ARGS=
	@cargo test --locked --workspace --doc

# The argument selects tests by name, for example: make unit-tests ARGS=hibernation
.PHONY: unit-tests
unit-tests: prerequisites console ## Run the unit tests of all crates
	@cargo test --locked --workspace --exclude fuzz --lib --bins $(ARGS)

# The first 30 seeds are simulated by simulation/tests/runs/hibernation.rs.
.PHONY: simulation-tests
simulation-tests: binaries ## Simulate 40 seeds, and check that the simulation finds injected bugs
	@cargo test --locked --workspace --test runs -- --show-output
	@'$(BINARIES)/trilith-simulation' --seed 31 --runs 10

# The argument is the number of examples per operation, for example: make api ARGS=200
.PHONY: api
api: binaries test-prerequisites ## Test the REST API with requests generated from its OpenAPI document
	@CARGO_TARGET_DIR='$(abspath $(BINARIES)/..)' scripts/schemathesis.sh $(ARGS)

# The argument selects tests by name, for example: make e2e-processes ARGS=kills
# Three scenarios run at a time, also on two cores: see e2e/src/scenario.rs.
.PHONY: e2e-processes
e2e-processes: binaries test-prerequisites ## Run the scenarios with real nodes as processes on this machine
	@$(MAKE) clients ARGS=
	@RUST_TEST_THREADS=3 cargo test --locked --workspace --exclude simulation --test '*' -- $(ARGS)

.PHONY: e2e-backups
e2e-backups: ## Run the slow scenarios of backups, and all of them with an S3 server; Azure needs Node.js
	@e2e/clients/prepare.sh azurite >/dev/null
	@$(MAKE) e2e-processes ARGS='backup:: --ignored'
	@E2E_BACKUP_STORE=s3 $(MAKE) e2e-processes ARGS='backup:: --include-ignored --skip azure --skip store_failures'

# The seed of `make simulate`, `make torture` and `make torture-kube`. It determines all random
# decisions.
SEED ?=
# The duration of the last two, and the kinds of faults of `make torture`, for example:
#     make torture SEED=7 SECONDS=300 FAULTS=kill,clock
# By default the seed is random, and all kinds of faults are used.
SECONDS ?=
FAULTS ?=

.PHONY: torture
torture: binaries ## Inject faults into real nodes under load, for example: make torture SEED=7 SECONDS=300
	@scripts/prerequisites.sh torture
	@$(if $(SEED),E2E_SEED='$(SEED)') E2E_SECONDS='$(SECONDS)' TRILITH_TORTURE_FAULTS='$(FAULTS)' \
		cargo test --locked --workspace --test processes -- torture --include-ignored --nocapture

.PHONY: torture-kube
torture-kube: binaries ## Inject faults into a cluster on Kubernetes, for example: make torture-kube SEED=7 SECONDS=3600
	@$(if $(SEED),E2E_SEED='$(SEED)') E2E_SECONDS='$(SECONDS)' scripts/e2e.sh torture

# The scenarios on Kubernetes take about 35 minutes on two cores, after everything is built. The
# arguments select only among them.
.PHONY: e2e
e2e: ## Run all scenarios: with processes, in a browser, and on a real Kubernetes cluster
	@$(MAKE) e2e-processes e2e-backups console-tests ARGS=
	@$(MAKE) e2e-kubernetes

.PHONY: e2e-kubernetes
e2e-kubernetes: binaries ## Run scenarios on Kubernetes, for example: make e2e-kubernetes ARGS="2 3"
	@scripts/e2e.sh $(ARGS)

.PHONY: e2e-smoke
e2e-smoke: binaries ## Run the most important scenarios on Kubernetes, in eight minutes
	@scripts/e2e.sh smoke

# With a target folder of their own, their build does not block other ones.
.PHONY: models
models: prerequisites ## Check all reachable states of our own protocols
	@CARGO_TARGET_DIR='$(abspath $(BINARIES)/../models)' cargo test --locked --manifest-path models/Cargo.toml

# Each seed is a separate cluster with 30 seconds of load in simulated time, which takes about
# four seconds of a core. The optimised build of `make soak` needs a third of that.
RUNS ?= 10

.PHONY: simulate
simulate: binaries ## Run clusters in simulated time with several seeds, for example: make simulate SEED=7 RUNS=100
	@'$(BINARIES)/trilith-simulation' --seed '$(or $(SEED),1)' --runs '$(RUNS)' $(ARGS)

SOAKED := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/trilith/soaked

.PHONY: soak
soak: prerequisites ## Simulate ten thousand seeds at low priority; continues after an interruption
	@scripts/optimised.sh trilith-simulation
	@nice '$(OPTIMISED)/trilith-simulation' --runs 10000 --progress '$(SOAKED)' $(ARGS)

.PHONY: verify
verify: checks lints ## Check format, lints, dependencies, generated files, the chart and the wording; changes nothing

# The part of `make verify` that compiles nothing.
.PHONY: checks
checks: prerequisites
	@cargo fmt --all --check
	@cargo fmt --manifest-path models/Cargo.toml --check
	@scripts/deny.sh
	@scripts/modules.sh
	@scripts/snippets.sh
	@scripts/words.sh
	@scripts/chart.sh

.PHONY: lints
lints: prerequisites console
	@CARGO_TARGET_DIR='$(abspath $(BINARIES)/..)' scripts/generated.sh
	@cargo clippy --locked --workspace --all-targets -- --deny warnings

.PHONY: fuzz
fuzz: prerequisites ## Run the fuzz targets of the parsers, for example: make fuzz ARGS=300
	@scripts/fuzz.sh $(ARGS)

# Instruction counts hardly depend on the load of the machine. An incremental build inlines less.
.PHONY: counts
counts: console ## Compare the instruction counts of hot paths with the recorded ones; ARGS=record updates them
	@scripts/prerequisites.sh counts
	@CARGO_INCREMENTAL=0 cargo build --locked --workspace --exclude fuzz --bin counts
	@'$(BINARIES)/counts' $(ARGS)

.PHONY: fix
fix: prerequisites ## Format the code and apply clippy's suggestions
	@cargo fmt --all
	@cargo clippy --fix --allow-dirty --allow-staged --workspace --all-targets
	@cargo fmt --all

.PHONY: bench
bench: optimised ## Compare three nodes with three of etcd (needs Go), and the protocols with Redis; measure table features
	@bench/etcd.sh >/dev/null
	@'$(OPTIMISED)/trilith-bench' compare $(ARGS)
	@'$(OPTIMISED)/trilith-bench' security --against-etcd
	@$(MAKE) bench-protocols
	@$(MAKE) bench-tables

# The page names the commit, because the results are only valid for it.
.PHONY: compare
compare: optimised test-prerequisites ## Compare Trilith with etcd, Redis, NATS and ZooKeeper, and write a page; ARGS=--quick is faster
	@bench/etcd.sh >/dev/null
	@bench/nats.sh >/dev/null
	@bench/zookeeper.sh >/dev/null
	@'$(OPTIMISED)/trilith-bench' systems --commit "$$(git describe --always --dirty --exclude '*')" $(ARGS)

# Arguments for the protocol benchmark, for example: make bench-protocols PROTOCOLS_ARGS=--quick
PROTOCOLS_ARGS ?=

.PHONY: bench-protocols
bench-protocols: optimised test-prerequisites ## Compare the Redis protocol and REST with a single Redis
	@'$(OPTIMISED)/trilith-bench' protocols $(PROTOCOLS_ARGS)

# Arguments for the table benchmark, for example:
#     make bench-tables TABLES_ARGS="--rounds 1 --seconds 1"
TABLES_ARGS ?=

.PHONY: bench-tables
bench-tables: optimised ## Measure the cost of watches, indexes and security, and scans
	@'$(OPTIMISED)/trilith-bench' tables $(TABLES_ARGS)
	@'$(OPTIMISED)/trilith-bench' indexes
	@'$(OPTIMISED)/trilith-bench' scans
	@'$(OPTIMISED)/trilith-bench' security

# The arguments select the number and the length of loads, for example:
#     make bench-clients ARGS="--rounds 1 --seconds 1"
.PHONY: bench-clients
bench-clients: optimised test-prerequisites ## Compare the clients in all languages with gRPC stubs and Redis clients
	@$(MAKE) clients ARGS=
	@CARGO_TARGET_DIR='$(abspath $(BINARIES)/..)' bench/clients/build.sh
	@'$(OPTIMISED)/trilith-bench' clients $(ARGS)

.PHONY: bench-backups
bench-backups: optimised ## Measure backups and restores beside cp, and their effect on puts
	@'$(OPTIMISED)/trilith-bench' backups $(ARGS)

.PHONY: bench-node
bench-node: optimised ## Measure one node by gRPC, the Redis protocol and REST, for example: make bench-node ARGS=--markdown
	@'$(OPTIMISED)/trilith-bench' node $(ARGS)

# Without Docker, the images contain the programs that are built on this machine.
.PHONY: images
images: ## Build the images of the node, the operator, the command line and the shop as archives
	@{ docker info && docker buildx version; } >/dev/null 2>&1 || $(MAKE) binaries >&2
	@scripts/images.sh $(ARGS)

.PHONY: release
release: prerequisites console ## Put optimised programs, images, the chart, SBOMs and checksums into dist/
	@scripts/prerequisites.sh release
	@scripts/optimised.sh trilith trilith-node trilith-operator trilith-shop
	@scripts/release.sh '$(OPTIMISED)'

.PHONY: kube
kube: ## Start a Kubernetes cluster on this machine, with the images loaded
	@e2e/cluster/cluster up
	@$(MAKE) images | xargs e2e/cluster/cluster load
	@e2e/cluster/cluster env
