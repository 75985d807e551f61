//! Datanodes in one process, on real sockets and disks, with a namenode that only says yes.

mod harness;
mod instructions;
mod namenode;
mod pipeline;
mod ranges;
mod reads;
mod reports;
mod restart;
mod volumes;
