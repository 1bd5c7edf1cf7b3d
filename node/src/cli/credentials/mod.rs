//! Access keys, tokens of the admin API, and encryption keys.

pub(crate) mod key;
mod key_state;
pub(crate) mod secret;
pub(crate) mod token;
