//! The routes for access keys, policies, roles and tokens.

pub(crate) mod bucket_keys;
pub(crate) mod callers;
pub(crate) mod export;
pub(crate) mod federation;
pub(crate) mod import;
pub(crate) mod key_names;
pub(crate) mod key_policies;
pub(crate) mod key_state;
pub(crate) mod keys;
pub(crate) mod labels;
pub(crate) mod me;
pub(crate) mod permissions;
pub(crate) mod policies;
pub(crate) mod tokens;
