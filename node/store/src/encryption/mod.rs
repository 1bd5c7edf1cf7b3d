//! The cluster's encryption keys, and the writes that depend on them.

pub(crate) mod document;
pub(crate) mod etags;
pub(crate) mod intents;
pub(crate) mod keyring;
pub(crate) mod secret_evidence;
