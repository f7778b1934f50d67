//! A small Multi-Paxos store with switchable defects.
//!
//! [`node::Node`] has no clock, socket or file of its own, so the same code runs
//! in the server and in the simulated cluster of the tests.

#[macro_use]
pub mod codec;
pub mod command;
pub mod disk;
pub mod machine;
pub mod message;
pub mod mode;
pub mod net;
pub mod node;
pub mod rng;
pub mod storage;
