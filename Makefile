# What people and CI run. `make` alone lists the targets; CONTRIBUTING.md describes the test tiers.
# Everything built goes to a cache outside the clone, so that the next checkout starts warm: see scripts/env.sh.
SHELL := /bin/bash
MAKEFLAGS += --no-print-directory
ENV := . scripts/env.sh &&
DEBUG_DFS := "$$CARGO_TARGET_DIR/debug/dfs"
RELEASE_DFS := "$$CARGO_TARGET_DIR/release/dfs"
# Every debug build selects these packages and an example or a test. That gives dependencies the same features
# everywhere, so nothing compiles twice.
TESTED := --workspace --exclude cairn-bench
# What test-ci runs after test. These steps often wait, so `checks` runs beside them.
CI_STEPS := '&checks' 'scripts/run-tests ci' scripts/demo-small test-package test-python
# What test-long adds to them.
LONG_STEPS := sim doc 'scripts/run-tests long' three-machines tests/network/run 'tests/http/run proxy' test-deploy \
	tests/csi/run 'tests/hadoop/suites contract' 'tests/hadoop/suites others' tests/hadoop/parity \
	tests/hadoop/distcp tests/hadoop/terasort test-hbase test-power tests/shares/run 'tests/http/run lifecycle' \
	'tests/http/run minio' test-upgrade scripts/mount-proof scripts/test-arm64 test-release scripts/test-git-install test-pip-git
# With conda-forge's RocksDB, which brings its own C++ runtime, the program needs only glibc 2.34 and libgcc.
PACKAGED_BUILD := prebuilt=$$CAIRN_CACHE/rocksdb-$$CAIRN_ROCKSDB_VERSION-prebuilt && \
	{ [ ! -f "$$prebuilt/librocksdb.a" ] || ROCKSDB_LIB_DIR=$$prebuilt; } && \
	CARGO_PROFILE_RELEASE_LTO=thin cargo build --locked --release -p cairn-cli

# No target in this file makes a file of its name.
.PHONY: $(shell sed -nE 's/^([a-z][a-z0-9 -]*):.*/\1/p' Makefile)

help:
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 13
	@echo "CONTRIBUTING.md and the Makefile describe the other targets."

demo: bootstrap-debug ## Starts a cluster, stores a real tree, kills a leader and a datanode, compares every byte.
	@$(ENV) cargo build $(TESTED) --bin dfs --example write_and_read && DFS=$${DFS:-$(DEBUG_DFS)} DEMO_MIB=$${DEMO_MIB:-20} scripts/demo

test: ## The tests that need only the build tools. Shares its build with the demo.
	@scripts/steps debug -- 'scripts/run-tests test'

test-tools: ## Lists and installs the programs that test-ci runs, among them Debian packages. For test-long: TOOLS=all
	@scripts/tools --install $(TOOLS)

test-ci: ## What CI runs: test, the lints, and the tests that need root or other programs.
	@scripts/steps debug -- test $(CI_STEPS) test-upgrade

test-long: ## All tests, with the heavy drills and the release packages; before a release.
	@export NEW_SEED=$${NEW_SEED:-$$((RANDOM << 15 | RANDOM))} && echo "NEW_SEED=$$NEW_SEED" && \
		LONG_DRILLS=1 SEEDS=300 OPERATOR_SEEDS=300 scripts/steps debug -- test $(CI_STEPS) $(LONG_STEPS)

check: ## Formatting, lints and the quickest tests; while you work.
	@scripts/steps debug -- lint 'scripts/run-tests check'

stress: debug ## Runs new and changed tests 20 times beside two busy processes; before you submit.
	@scripts/stress

build: ## Builds the optimised dfs.
	@scripts/bootstrap
	@$(ENV) cargo build --release -p cairn-cli && echo built $(RELEASE_DFS)

bootstrap-debug:
	@scripts/bootstrap --for-debug

debug: bootstrap-debug
	@$(ENV) cargo build $(TESTED) --bins --examples --tests

package: ## Builds a Debian package, an RPM and a tarball in dist/.
	-@scripts/tools --install dpkg-shlibdeps rpmbuild mdbook
	@scripts/bootstrap --portable
	@$(ENV) $(PACKAGED_BUILD) && scripts/package $(RELEASE_DFS) dist

book: ## Builds the manual as a book with search, in dist/book.
	@scripts/tools --install mdbook
	@scripts/book dist/book

image: # Builds a container image in dist/, without a daemon.
	-@scripts/tools --install umoci gssapi ca-roots
	@scripts/bootstrap --portable
	@$(ENV) $(PACKAGED_BUILD) && scripts/image $(RELEASE_DFS) dist

# Selecting cairn-cli too gives dependencies the same features as in `make build`, so nothing compiles twice.
wheel: build # Builds the Python package cairnfs, which carries dfs, in dist/python/.
	@scripts/tools --install hatchling
	@$(ENV) cargo build --release -p cairn-cli -p cairn-python && scripts/wheel "$$CARGO_TARGET_DIR/release" dist/python

checks: bootstrap-debug # What needs only the processor.
	@scripts/steps 'scripts/test-upgrade --build' lint scripts/check-deps test-library test-bench

# These prove nothing without their tools, so a missing one fails them.
test-long test-guest test-deploy test-hbase test-power: export CAIRN_TOOLS ?= required

test-release: package # Installs and uses the optimised packages and the tarball; needs root.
	@scripts/test-install dist/*.deb dist/*.rpm dist/*.tar.gz

lint: bootstrap-debug # Checks the formatting, and lints and type-checks every language.
	@cargo fmt --all --check
	@scripts/clippy
	@scripts/lint

test-library: bootstrap-debug # The examples in the documentation, and the library as users get it, without the feature `internal`.
	@$(ENV) cargo test $(TESTED) --doc --quiet
	@$(ENV) cargo check -p cairn-client --quiet
	@$(ENV) RUSTDOCFLAGS="-D warnings" cargo doc -p cairn-client -p cairn-protocol --lib --no-deps --quiet

test-bench:
	@python3 -B -m unittest discover --quiet --start-directory bench && python3 -B bench/report --check

test-package: debug # Packs the debug build, then installs and uses the packages and the tarball; needs root.
	@$(ENV) out=$$CARGO_TARGET_DIR/debug/dist && rm -rf "$$out" && scripts/package $(DEBUG_DFS) "$$out" && scripts/test-install "$$out"/*

test-power: debug # Real power cuts under databases and uploads; needs root: make test-power CUTS=5
	@tests/power/run

test-deploy: debug # The image with the Compose file's services, and the Helm chart on a real API server; needs root.
	@$(ENV) DFS=$(DEBUG_DFS) python3 -B tests/kubernetes/test_compose.py
	@$(ENV) DFS=$(DEBUG_DFS) python3 -B tests/kubernetes/test_chart.py

test-guest: build # The mount on Debian's kernel, the systemd units and the chart's pods, in QEMU; needs root and Debian on x86-64.
	@$(ENV) DFS=$(RELEASE_DFS) python3 -B tests/kubernetes/test_mount_kernel.py
	@$(ENV) DFS=$(RELEASE_DFS) python3 -B tests/kubernetes/test_mount_unit.py
	@$(ENV) DFS=$(RELEASE_DFS) python3 -B tests/kubernetes/test_units.py
	@$(ENV) DFS=$(RELEASE_DFS) python3 -B tests/kubernetes/test_pods.py

test-python: bootstrap-debug # Packs the debug build as a wheel, and tests it in a new environment: make test-python ARGS='-k fork'
	@$(ENV) cargo build $(TESTED) --lib --bins --examples && scripts/test-python "$$CARGO_TARGET_DIR/debug" $(ARGS)

# Cargo would mistake the clone's crates for the checkout's, so this shares the directory of scripts/test-git-install.
test-pip-git: bootstrap-debug # Installs the committed tree with pip from its git URL, and tests that.
	@$(ENV) env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC CARGO_TARGET_DIR="$$CARGO_TARGET_DIR-install" scripts/test-python "git+file://$$PWD"

test-upgrade: debug # Upgrades and downgrades a cluster of the last release under load; needs root.
	@scripts/test-upgrade

test-hbase: debug # HBase while a datanode, the leader and its region server are killed; needs root.
	@tests/hadoop/hbase

sim: bootstrap-debug ## Deterministic simulation: make sim SEEDS=200
	@$(ENV) scripts/sim $(SEEDS)

sim-mutants: bootstrap-debug # Checks that the simulation finds each of the bugs in tests/mutants.patch.
	@$(ENV) scripts/sim-mutants

three-machines: bootstrap-debug # The deploy and security guides on network namespaces, with partitions and power loss; needs root.
	@$(ENV) cargo build $(TESTED) --lib --bins --examples && DFS=$(DEBUG_DFS) scripts/three-machines

doc: bootstrap-debug
	@$(ENV) RUSTDOCFLAGS="-D warnings" cargo doc --workspace --lib --bins --examples --no-deps --quiet

reference: bootstrap-debug # Regenerates the reference pages for commands, settings and metrics.
	@$(ENV) CAIRN_UPDATE_REFERENCE=1 cargo test $(TESTED) --bin dfs reference::

fix: bootstrap-debug ## Formats and applies what clippy can mend.
	@$(ENV) cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged; cargo fmt --all

include bench/targets.mk
