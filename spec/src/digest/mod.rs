//! Anti-entropy: digests of what a node holds, and what follows from comparing them.

pub mod comparison;
pub mod leaves;
