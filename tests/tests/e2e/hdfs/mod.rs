//! `hdfs://` with unmodified clients, and beside a real HDFS.
//!
//! The tests here start a cluster and run the programs in `java/` and `python/`, which hold most of
//! the assertions. `make test-tools` installs the clients. A *trap* is a
//! numbered case in the design of the protocol where a client could break.

mod clients;
mod coded_tree;
mod erasure_coding;
mod failures;
mod java;
mod real;
mod site;
mod tools;
