# shellcheck shell=bash
# Sourced after env.sh by the scripts that build the simulator.
# It replaces sockets, disk, clock and randomness by cfg: other flags, so another target directory.
export RUSTFLAGS="--cfg tokio_unstable --cfg cairn_sim -C debug-assertions"
export CARGO_TARGET_DIR="$CARGO_TARGET_DIR-sim"
# Unlike the other tests, it never waits, so the cheapest optimisation pays for itself.
export CARGO_PROFILE_DEV_OPT_LEVEL=1 CARGO_PROFILE_DEV_CODEGEN_UNITS=1 CARGO_INCREMENTAL=0
# At least two of these reach each counter in scripts/sim, and with the scenarios they find every planted bug.
export CHOSEN_SEEDS="1 2 3 4 5 7 11 12 17 20 22 23 27 41"
