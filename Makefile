# What people and CI run. `make` alone lists the targets; CONTRIBUTING.md describes the test tiers.
# Everything built goes to a cache outside the clone, so that the next checkout starts warm: see scripts/env.sh.
SHELL := /bin/bash
MAKEFLAGS += --no-print-directory
ENV := . scripts/env.sh &&
DEBUG_DFS := "$$CARGO_TARGET_DIR/debug/dfs"
RELEASE_DFS := "$$CARGO_TARGET_DIR/release/dfs"
SEEDS ?= 60
TEST_PROFILE ?= short
OPERATIONS ?= 100000

.PHONY: help bootstrap http-clients hdfs-clients s3-clients web-tools identity-tools build debug package image test-deploy test-guest demo demo-small check test test-long fmt-check clippy \
	lint unit quick-tests doctests test-bench test-package test-csi test-upgrade sim sim-mutants mount-proof three-machines doc reference fix bench bench-http bench-mount bench-peers bench-recovery \
	wheel test-python test-pip-git bench-python bench-sync bench-scale bench-movement bench-erasure bench-hadoop-security bench-straggler test-hadoop-contract test-hadoop test-parity test-distcp test-terasort test-hbase

help: ## Lists the targets.
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 22

bootstrap: ## Installs what the machine lacks, and RocksDB once.
	@scripts/bootstrap

build: bootstrap ## Builds the release binary.
	@$(ENV) cargo build --release -p cairn-cli && echo built $(RELEASE_DFS)

# Selecting the tests' targets too gives dependencies the same features as in `cargo nextest`, so nothing compiles twice.
debug: bootstrap
	@$(ENV) cargo build --workspace --bins --examples --tests

package: ## Builds a Debian package and a tarball in dist/.
	@scripts/bootstrap --from-source
	@$(ENV) cargo build --locked --release -p cairn-cli && scripts/package $(RELEASE_DFS) dist

image: ## Builds a container image in dist/, without a daemon.
	@scripts/bootstrap --from-source
	@$(ENV) cargo build --locked --release -p cairn-cli && scripts/image $(RELEASE_DFS) dist

# Selecting cairn-cli too gives dependencies the same features as in `make build`, so nothing compiles twice.
wheel: build ## Builds the Python package cairnfs, which carries dfs, in dist/python/.
	@$(ENV) cargo build --release -p cairn-cli -p cairn-python && scripts/wheel "$$CARGO_TARGET_DIR/release" dist/python

demo: build ## Starts a cluster, stores a real tree, kills a leader and a datanode, compares every byte.
	@$(ENV) scripts/demo

demo-small: debug ## The demo with a generated tree and a debug build.
	@$(ENV) DFS=$(DEBUG_DFS) scripts/demo-small

check: ## Formatting, lints and the quick tests, which need no root, browser or JVM.
	@scripts/with-skip-report $(MAKE) fmt-check clippy lint quick-tests

test: ## Everything that guards the project; what CI runs.
	@scripts/with-skip-report $(MAKE) fmt-check clippy lint test-bench unit doctests test-hadoop-contract demo-small three-machines test-package test-python test-deploy test-csi sim doc
	@echo "all checks passed"

test-long: ## The long variants, and the release packages and `cargo install`; needs root.
	@scripts/with-skip-report $(MAKE) unit TEST_PROFILE=default test-hadoop test-parity test-distcp test-terasort test-hbase \
		test-upgrade mount-proof sim SEEDS=300 package
	@scripts/test-install dist/*.deb dist/*.tar.gz
	@scripts/test-git-install
	@$(MAKE) test-pip-git

fmt-check:
	@cargo fmt --all --check

clippy: bootstrap
	@$(ENV) cargo clippy --workspace --all-targets -- -D warnings

lint: bootstrap ## Lints and type-checks shell, Python, JavaScript and the simulator.
	@scripts/lint

http-clients: ## Installs the HTTP clients of others that tests run, once per machine.
	@scripts/http-clients >/dev/null

hdfs-clients: ## Installs the hdfs:// clients that tests run, and a real HDFS, once per machine.
	@scripts/hdfs-clients >/dev/null

s3-clients: ## Installs the S3 clients that tests run, once per machine.
	@scripts/s3-clients >/dev/null

web-tools: ## Installs the browser and the tools that tests of the console run, once per machine.
	@scripts/web-tools >/dev/null

identity-tools: ## Installs the KDC and the OIDC issuer that tests of logins run, once per machine.
	@scripts/identity-tools >/dev/null

unit: debug http-clients hdfs-clients s3-clients web-tools identity-tools
	@$(ENV) scripts/test-tools && scripts/run-tests $(TEST_PROFILE)

quick-tests: debug
	@scripts/run-tests check

doctests: bootstrap
	@$(ENV) cargo test --workspace --doc --quiet

test-bench:
	@python3 -B -m unittest discover --quiet --start-directory bench && python3 -B bench/report --check

test-package: debug ## Packs the debug build, then installs and uses the package and the tarball; needs root.
	@$(ENV) out=$$CARGO_TARGET_DIR/debug/dist && rm -rf "$$out" && scripts/package $(DEBUG_DFS) "$$out" && scripts/test-install "$$out"/*

test-csi: debug ## csi-sanity and the other tests of the CSI driver; needs root and Go.
	@tests/csi/run

test-deploy: debug ## The image with the Compose file's services, and the Helm chart on a real API server; needs root.
	@$(ENV) DFS=$(DEBUG_DFS) python3 -B tests/kubernetes/test_compose.py
	@$(ENV) DFS=$(DEBUG_DFS) python3 -B tests/kubernetes/test_chart.py

test-guest: build ## The mount's systemd unit and the chart's pods, in QEMU; needs root and Debian on x86-64.
	@$(ENV) DFS=$(RELEASE_DFS) python3 -B tests/kubernetes/test_mount_unit.py
	@$(ENV) DFS=$(RELEASE_DFS) python3 -B tests/kubernetes/test_pods.py

test-python: bootstrap ## Packs the debug build as a wheel, and tests it in a new environment: make test-python ARGS='-k fork'
	@$(ENV) cargo build --workspace --lib --bins --examples --tests && debug=$$CARGO_TARGET_DIR/debug && \
		scripts/wheel "$$debug" "$$debug/wheel" && scripts/test-python "$$debug"/wheel/*.whl $(ARGS)

# Cargo would mistake the clone's crates for the checkout's, so this shares the directory of scripts/test-git-install.
test-pip-git: bootstrap ## Installs the committed tree with pip from its git URL, and tests that.
	@$(ENV) env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC CARGO_TARGET_DIR="$$CARGO_TARGET_DIR-install" scripts/test-python "git+file://$$PWD"

test-upgrade: debug ## Upgrades and downgrades a cluster of each release under load; needs root.
	@scripts/test-upgrade

test-hadoop-contract: debug ## Hadoop's file system contract tests; needs root.
	@tests/hadoop/suites contract

test-hadoop: debug ## HDFS's and DistCp's own test classes; needs root.
	@tests/hadoop/suites others

test-parity: debug ## Compares the replies to random calls with those of a real HDFS; needs root.
	@tests/hadoop/parity

test-distcp: debug ## DistCp from a real HDFS and back, also between snapshots; needs root.
	@tests/hadoop/distcp

test-terasort: debug ## TeraGen, TeraSort and TeraValidate on YARN; needs root.
	@tests/hadoop/terasort

test-hbase: debug ## HBase while a datanode, the leader and its region server are killed; needs root.
	@tests/hadoop/hbase

sim: bootstrap ## Deterministic simulation: make sim SEEDS=200
	@$(ENV) scripts/sim $(SEEDS)

sim-mutants: bootstrap ## Checks that the simulation finds each of the bugs in tests/mutants.patch.
	@$(ENV) scripts/sim-mutants

mount-proof: bootstrap ## All tests of the mount with fsx at full length; needs root: make mount-proof OPERATIONS=100000
	@$(ENV) scripts/mount-proof $(OPERATIONS)

three-machines: debug ## The deploy guide on three network namespaces, with partitions and power loss; needs root.
	@$(ENV) DFS=$(DEBUG_DFS) scripts/three-machines

doc: bootstrap
	@$(ENV) RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --quiet

reference: bootstrap ## Regenerates the reference pages for commands, settings and metrics.
	@$(ENV) CAIRN_UPDATE_REFERENCE=1 cargo test --workspace --bin dfs reference::

fix: ## Formats and applies what clippy can mend.
	@$(ENV) cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged; cargo fmt --all

bench: build ## Measures the client library; writes bench-results/core.json.
	@$(ENV) scripts/bench && bench/report --stamp core

bench-http: build ## Measures WebHDFS; writes bench-results/http.json.
	@$(ENV) scripts/bench-http && { [ -n "$${OUT:-}" ] || bench/report --stamp http; }

bench-python: wheel ## Measures the Python package beside `dfs cat` and s3fs; prints a table.
	@$(ENV) env=$$CAIRN_CACHE/bench/python && python3 -m venv --clear "$$env" && \
		"$$env/bin/pip" install --quiet dist/python/*.whl s3fs==2026.9.0 && "$$env/bin/python" -B bench/python_client.py $(ARGS)

bench-sync: build ## Measures `dfs sync` beside `dfs put` and rclone, and a mirror's traffic; needs root and rclone.
	@$(ENV) unshare --net --mount sh -c 'ip link set lo up && exec "$$@"' sh python3 -B bench/sync.py --dfs $(RELEASE_DFS) $(ARGS)

bench-recovery: build ## Measures backup, recovery and repair; prints a table.
	@scripts/bench-recovery

# Selecting cairn-cli too gives dependencies the same features as in `make build`, so nothing compiles twice.
bench-scale: build ## Measures namenodes under 100 and 1,000 fake datanodes: make bench-scale ARGS=--help
	@$(ENV) cargo build --release -p cairn-cli -p cairn-bench-scale && \
		DFS=$${DFS:-$(RELEASE_DFS)} "$$CARGO_TARGET_DIR/release/bench-scale" --dir "$$CAIRN_CACHE/bench-scale" $(ARGS)

bench-movement: build ## Measures repair, balancing and compaction beside a reader; needs root.
	@$(ENV) unshare --mount python3 -B bench/movement.py --dfs $(RELEASE_DFS) $(ARGS)

bench-erasure: build ## Measures erasure coding beside replication and SeaweedFS; needs root: make bench-erasure ARGS=--help
	@bench/install seaweedfs >/dev/null
	@$(ENV) TMPDIR=$${TMPDIR:-/dev/shm} unshare --net sh -c 'ip link set lo up && exec "$$@"' sh python3 -B bench/erasure.py \
		--dfs "$${DFS:-$$CARGO_TARGET_DIR/release/dfs}" --weed "$$CAIRN_CACHE/bench/seaweedfs/env/bin/weed" $(ARGS)

bench-hadoop-security: build ## Measures hdfs:// with Kerberos and privacy beside HDFS; needs root.
	@scripts/identity-tools >/dev/null && scripts/hadoop-jars hadoop >/dev/null
	@$(ENV) DFS=$${DFS:-$(RELEASE_DFS)} unshare --net --uts sh -c 'ip link set lo up && hostname localhost && exec "$$@"' sh \
		python3 -B bench/hadoop_security.py $(ARGS)

bench-straggler: build ## Measures a mount while one of five datanodes is slow or frozen; needs root.
	@$(ENV) unshare --mount python3 -B bench/straggler.py --dfs $(RELEASE_DFS) $(ARGS)

bench-peers: build ## Measures Cairn beside the local disk, MooseFS, SeaweedFS, CephFS, HDFS and Garage; needs root.
	@$(ENV) DFS=$(RELEASE_DFS) bench/run

bench-mount: build ## The mount's workloads of bench-peers, on Cairn and the local disk only.
	@$(ENV) DFS=$(RELEASE_DFS) SYSTEMS="local cairn" SUITES=mount bench/run
