# `make bench-NAME ARGS=...` builds what the suite NAME of bench/run needs, and runs it.
# Do not declare those targets phony: make would then ignore the pattern rule.
.PHONY: bench bench-all bench-page

bench: bench-core ## Measures the client library. bench-NAME runs another suite; `bench/run --help` lists them.

# Selecting cairn-cli too gives dependencies the same features as in `make build`, so nothing compiles twice.
BUILD_BENCH := cargo build --release -p cairn-cli -p cairn-bench --bin dfs --bin bench --bin bench-scale
# BIN and PROFILE name programs that are already built.
NEEDS_BENCH := $(if $(BIN)$(filter-out release,$(PROFILE)),,core http recovery scale snapshots)

bench-%: build
	@$(if $(filter python,$*),$(MAKE) wheel)
	@$(if $(filter $(NEEDS_BENCH),$*),$(ENV) $(BUILD_BENCH))
	@$(ENV) $(if $(filter peers mount,$*),DFS=$(RELEASE_DFS)) bench/run $* $(ARGS)

# Users do not run an incremental build, which is optimised less.
bench-%: export CARGO_INCREMENTAL = 0

# A suite that fails or misses a goal does not stop the others.
bench-page: SUITE_LIST = peers "goals --sections hadoop synced sharing modes"
bench-all: SUITE_LIST = peers {goals,tenants}" $(if $(BASELINE),--baseline $(BASELINE))" core http erasure python sync trees \
	hadoop-security snapshots recovery movement scale "scale --coded --scenarios rack --size 1000,0,1M,2M"
bench-all: wheel # Measures all of bench/results. BASELINE may name the dfs of release 0.3.0.
bench-page: build ## Measures the performance page.
bench-page bench-all:
	@$(if $(filter bench-all,$@),$(ENV) $(BUILD_BENCH))
	@failed=; for suite in $(SUITE_LIST); do \
	  SECONDS=0; bench/run $$suite || failed+=" $${suite%% *}"; echo "bench: $$suite took $$SECONDS s"; \
	done; bench/report && { test -z "$$failed" || { echo "failed or missed a goal:$$failed" >&2; exit 1; }; }
