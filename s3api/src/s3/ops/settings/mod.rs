//! The operations on bucket settings, including settings that are not supported.

pub(crate) mod cors;
pub(crate) mod encryption;
pub(crate) mod fixed;
pub(crate) mod lifecycle;
pub(crate) mod no_op;
pub(crate) mod notification;
pub(crate) mod ownership;
pub(crate) mod policy;
pub(crate) mod public_access;
pub(crate) mod versioning;
pub(crate) mod website;
