# Sourced by the Makefile and the scripts: where things are built. Override CAIRN_CACHE to move all of it.
export CAIRN_CACHE="${CAIRN_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/cairn}"
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$CAIRN_CACHE/target}"
# Builds link one static RocksDB per machine (scripts/rocksdb): the first of these that exists.
CAIRN_ROCKSDB_VERSION="$(sed -n 's/^rocksdb = .*version = "=\([0-9.]*\)".*/\1/p' Cargo.toml)"
for ROCKSDB_LIB_DIR in "$CAIRN_CACHE/rocksdb-$CAIRN_ROCKSDB_VERSION"{,-prebuilt,-unoptimised}; do
  if [ -f "$ROCKSDB_LIB_DIR/librocksdb.a" ]; then break; fi
done
export ROCKSDB_LIB_DIR
# With this set, a release build of the namenode does not compile.
case $ROCKSDB_LIB_DIR in *-unoptimised) export CAIRN_ROCKSDB_UNOPTIMISED=1 ;; *) unset CAIRN_ROCKSDB_UNOPTIMISED ;; esac
export ROCKSDB_STATIC=1
export CAIRN_ROCKSDB_VERSION
# Some packages install libclang without its headers, such as stdbool.h. Then bindgen falls back on those of GCC.
if [[ ${BINDGEN_EXTRA_CLANG_ARGS:-} != *-idirafter* ]] && command -v g++ >/dev/null; then
  export BINDGEN_EXTRA_CLANG_ARGS="-idirafter $(g++ -print-file-name=include)${BINDGEN_EXTRA_CLANG_ARGS:+ $BINDGEN_EXTRA_CLANG_ARGS}"
fi
if [ -d "$HOME/.cargo/bin" ]; then export PATH="$HOME/.cargo/bin:$PATH"; fi
# The Python tests share one rig.
case :${PYTHONPATH:-}: in ":$PWD/tests/rig:"*) ;; *) export PYTHONPATH="$PWD/tests/rig${PYTHONPATH:+:$PYTHONPATH}" ;; esac
