# Common development tasks. `make` without arguments lists them.
#
# The dev profile is used for everything except measurements and releases, which need optimised builds:
# see docs/internals/decisions/0002 and 0047.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
# Cargo already uses all cores, and tests need them for themselves.
.NOTPARALLEL:
MAKEFLAGS += --no-print-directory

BINARIES := $(abspath $(or $(CARGO_TARGET_DIR),target))/debug
OPTIMISED := $(abspath $(BINARIES)/../optimised)

# Arguments of many targets, for example: make run ARGS="--nodes 5"
ARGS ?=

MAIN_TARGETS := run shop test test-all verify fix simulate bench clients images kube release

.PHONY: help
help:
	@awk -F ':.*## ' -v main='$(MAIN_TARGETS)' ' \
		/^[a-z0-9%-]+:.*## / { \
			sub(/%/, "PART", $$1); lines[$$1] = sprintf("  make %-16s %s\n", $$1, $$2); \
			if (!index(" " main " ", " " $$1 " ")) others = others lines[$$1] \
		} \
		END { \
			print "Main targets:"; count = split(main, names, " "); \
			for (i = 1; i <= count; i++) printf "%s", lines[names[i]]; \
			printf "\nOther targets:\n%s", others \
		}' $(firstword $(MAKEFILE_LIST))

.PHONY: prerequisites
prerequisites:
	@scripts/prerequisites.sh

.PHONY: run
run: prerequisites console ## Build, and start a cluster of three nodes on this machine; Ctrl-C stops it
	@[ -e '$(BINARIES)/trilith-node' ] || echo 'Building trilith and trilith-node. The first build takes about 20 minutes on two slow cores.'
	@cargo build --locked --package trilith-cli --package trilith-node --bins
	@printf '\nIn another terminal, add trilith to the PATH:\n\n    export PATH="%s:$$PATH"\n\n' '$(BINARIES)'
	@exec '$(BINARIES)/trilith' dev $(ARGS)

.PHONY: shop
shop: binaries ## Open the example shop on the cluster that `make run` started
	@exec '$(BINARIES)/trilith-shop' $(ARGS)

# Builds all packages together. A selection of packages would enable other features, and their
# dependencies would be built again. The packages of `make run` have the same features: see
# scripts/deny.sh.
.PHONY: binaries
binaries: prerequisites console ## Build all programs into target/debug
	@cargo build --locked --workspace --exclude trilith-fuzz --bins

.PHONY: optimised
optimised: prerequisites console
	@scripts/optimised.sh trilith trilith-node trilith-bench

.PHONY: console
console: ## Build the web console, if Node.js is installed
	@storage-node/console/build.sh

# The arguments are names of languages, for example: make clients ARGS="go python"
.PHONY: clients
clients: ## Build the clients in other languages whose tools are installed
	@CARGO_TARGET_DIR='$(abspath $(BINARIES)/..)' clients/build.sh $(ARGS)

# docs/internals/testing.md describes the parts. The arguments select tests by name, for example:
#     make test ARGS=timers
.PHONY: test
test: ## Run the unit tests, and short scenarios with real nodes
	@scripts/test.sh fast

.PHONY: test-all
test-all: ## Run `make verify` and all parts of the tests; this needs root, and takes hours
	@scripts/test.sh --prepare all
	@$(MAKE) verify
	@scripts/test.sh all

# This is not a part of `make test-all`, because it compiles all dependencies again.
.PHONY: test-arm64
test-arm64: binaries ## Cross-compile the node for arm64, and try it under QEMU
	@scripts/arm64.sh

test-%: ## Run one part of the tests, for example: make test-kubernetes ARGS="2 3"
	@scripts/test.sh $*

# The parts whose tests have limits on real time, for example: make bench-limits PARTS=load ARGS=failover
PARTS ?= timings fast exhaustive clients faults load backups redis suites programs console kubernetes torture

.PHONY: bench-limits
bench-limits: ## Run scenarios one at a time, and enforce their limits on time; needs an idle machine
	@E2E_LIMITS=yes JOBS=1 scripts/test.sh $(PARTS)

# The seed of `make simulate`, `make torture` and `make torture-kube`. It determines all random
# decisions.
SEED ?=
# The duration of the last two, and the kinds of faults of `make torture`, for example:
#     make torture SEED=7 SECONDS=300 FAULTS=kill,clock
# By default the seed is random, and all kinds of faults are used.
SECONDS ?=
FAULTS ?=

.PHONY: torture
torture: ## Inject faults into real nodes under load, for example: make torture SEED=7 SECONDS=300
	@scripts/prerequisites.sh root ip nft
	@$(MAKE) binaries
	@$(if $(SEED),E2E_SEED='$(SEED)') E2E_SECONDS='$(SECONDS)' TRILITH_TORTURE_FAULTS='$(FAULTS)' \
		cargo test --locked --workspace --test processes -- torture --include-ignored --nocapture

# A folder with other programs than those of `make binaries`, for example those of `make release`:
#     make torture-kube PROGRAMS=target/optimised
PROGRAMS ?=

.PHONY: torture-kube
torture-kube: binaries ## Inject faults into a cluster on Kubernetes, for example: make torture-kube SEED=7 SECONDS=3600
	@$(if $(SEED),E2E_SEED='$(SEED)') E2E_SECONDS='$(SECONDS)' TRILITH_E2E_PROGRAMS='$(PROGRAMS)' \
		scripts/e2e.sh torture

# Each seed is a separate cluster with 25 seconds of load or more in simulated time, which takes about
# four seconds of a core. The optimised build of `make soak` needs a third of that.
RUNS ?= 10

.PHONY: simulate
simulate: binaries ## Run clusters in simulated time, for example: make simulate SEED=7 RUNS=100
	@'$(BINARIES)/trilith-simulation' --seed '$(or $(SEED),1)' --runs '$(RUNS)' $(ARGS)

SOAKED := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/trilith/soaked

.PHONY: soak
soak: prerequisites ## Simulate ten thousand seeds at low priority; continues after an interruption
	@scripts/optimised.sh trilith-simulation
	@nice '$(OPTIMISED)/trilith-simulation' --runs 10000 --progress '$(SOAKED)' $(ARGS)

.PHONY: verify
verify: checks lints ## Check format, lints, dependencies, generated files, links, the chart, scripts and workflows

.PHONY: checks
checks: prerequisites ## Run the part of `make verify` that compiles nothing
	@cargo fmt --all --check
	@cargo fmt --manifest-path e2e/models/Cargo.toml --check
	@scripts/deny.sh
	@scripts/snippets.sh
	@scripts/words.sh
	@scripts/links.sh
	@scripts/chart.sh
	@scripts/version.sh >/dev/null
	@scripts/protos.sh
	@scripts/shell-lints.sh

.PHONY: advisories
advisories: ## Check the dependencies for known vulnerabilities; needs the network
	@scripts/advisories.sh $(ARGS)

# Clones share the results of clippy. This argument makes it check again after another clone has run it.
CLONE := --cfg 'clone="$(CURDIR)"'

.PHONY: lints
lints: prerequisites console
	@scripts/prerequisites.sh node
	@npm --prefix storage-node/console run --silent check
	@CARGO_TARGET_DIR='$(abspath $(BINARIES)/..)' scripts/generated.sh
	@cargo test --quiet --locked --workspace --test breaking
	@cargo clippy --locked --workspace --all-targets -- --deny warnings $(CLONE)
	@cargo clippy --locked --workspace --test kubernetes -- --deny warnings $(CLONE)

# Instruction counts hardly depend on the load of the machine. An incremental build inlines less.
.PHONY: counts
counts: console ## Compare the instruction counts of hot paths with the recorded ones; ARGS=record updates them
	@scripts/prerequisites.sh valgrind
	@CARGO_INCREMENTAL=0 cargo build --locked --workspace --exclude trilith-fuzz --bin counts
	@CARGO_INCREMENTAL=0 cargo test --quiet --locked --workspace --exclude trilith-fuzz --bin counts
	@'$(BINARIES)/counts' $(ARGS)

.PHONY: fix
fix: prerequisites ## Format the code and apply clippy's suggestions
	@cargo fmt --all
	@cargo clippy --fix --allow-dirty --allow-staged --workspace --all-targets
	@cargo clippy --fix --allow-dirty --allow-staged --workspace --test kubernetes
	@cargo fmt --all

# The arguments select loads, for example: make bench ARGS="--quick put ycsb-"
.PHONY: bench
bench: optimised ## Compare Trilith with etcd, Valkey and Kvrocks; needs Go and micromamba
	@'$(OPTIMISED)/trilith-bench' run $(ARGS)

# Without Docker, the images contain the programs that are built on this machine.
.PHONY: images
images: ## Build the images of the node, the operator, the command line and the shop as archives
	@{ docker info && docker buildx version; } >/dev/null 2>&1 || $(MAKE) binaries >&2
	@scripts/images.sh $(ARGS)

# `make release IN_DOCKER=yes` compiles in the Dockerfile, and uses its base image. This needs a registry.
IN_DOCKER ?=

.PHONY: release
release: prerequisites console ## Put programs, images, the chart, clients, SBOMs and checksums into dist/, and try each
	@scripts/prerequisites.sh qemu buildah curl go java jq node python skopeo unzip zip
ifeq ($(IN_DOCKER),yes)
	@scripts/release.sh --docker
else
	@scripts/optimised.sh trilith trilith-node trilith-operator trilith-shop
	@scripts/release.sh '$(OPTIMISED)'
endif
	@e2e/release/check.sh dist

.PHONY: fixtures
fixtures: binaries ## Write the fixtures and the API baseline of this version, once for each release
	@scripts/prerequisites.sh jq
	@e2e/fixtures/write.sh '$(BINARIES)'

.PHONY: site
site: ## Build the documents into a site with a search, in target/site
	@scripts/site.sh

.PHONY: kube
kube: ## Start a Kubernetes cluster on this machine, with the images loaded
	@e2e/cluster/cluster up
	@$(MAKE) images | xargs e2e/cluster/cluster load
	@e2e/cluster/cluster env
