//! Access keys, their policies and groups, tokens of the admin API, and encryption keys.

pub(crate) mod group;
pub(crate) mod key;
mod key_policies;
mod key_state;
pub(crate) mod policy;
pub(crate) mod provider;
pub(crate) mod role;
pub(crate) mod secret;
pub(crate) mod token;
