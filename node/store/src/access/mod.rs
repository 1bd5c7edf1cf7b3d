//! Access keys, identities, and the cluster secret that protects them.

pub mod identity;
pub mod keys;
pub(crate) mod secret_rotation;
