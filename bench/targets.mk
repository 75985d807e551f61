# `make bench-NAME ARGS=...` builds what the suite NAME of bench/run needs, and runs it.
# Do not declare those targets phony: make would then ignore the pattern rule.
.PHONY: bench build-bench

bench: bench-core ## Measures the client library. bench-NAME runs another suite; `bench/run --help` lists them.

bench-%: build
	@$(ENV) $(BENCH_ENV) bench/run $* $(ARGS)

bench-peers bench-mount: BENCH_ENV = DFS=$(RELEASE_DFS)
bench-python: wheel
bench-core bench-http bench-recovery bench-scale bench-snapshots: $(if $(BIN)$(filter-out release,$(PROFILE)),,build-bench)

# Selecting cairn-cli too gives dependencies the same features as in `make build`, so nothing compiles twice.
build-bench: build
	@$(ENV) cargo build --release -p cairn-cli -p cairn-bench --bin dfs --bin bench --bin bench-scale
