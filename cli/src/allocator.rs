//! Makes jemalloc the allocator of the whole process, RocksDB included (ADR 72).

#![expect(unsafe_code, reason = "jemalloc finds its settings by a symbol's name")]

use tikv_jemallocator::Jemalloc;

#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

/// Threads take turns at allocating the buffers of streams, and each arena keeps those that were
/// freed for a while. With four arenas for each core, a mount would keep several times its budget.
// SAFETY: jemalloc declares this symbol weak, as a pointer to a string that ends in NUL.
#[unsafe(export_name = "malloc_conf")]
static SETTINGS: &[u8; 10] = b"narenas:2\0";
