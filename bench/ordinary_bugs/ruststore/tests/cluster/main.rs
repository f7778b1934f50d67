//! Tests of the node code in a simulated cluster.

mod checker;
mod disk;
mod random_faults;
mod sim;
mod witnesses;
