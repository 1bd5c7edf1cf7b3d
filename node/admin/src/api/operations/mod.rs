//! The routes that operate nodes and the cluster as a whole.

pub(crate) mod backups;
pub(crate) mod bandwidth;
pub(crate) mod clock;
pub(crate) mod cluster_secret;
pub(crate) mod forget;
pub(crate) mod healing;
pub(crate) mod import_block;
pub(crate) mod nodes;
pub(crate) mod quantities;
pub(crate) mod repair;
pub(crate) mod reports;
pub(crate) mod retained;
pub(crate) mod secrets;
pub(crate) mod traffic;
pub(crate) mod webhooks;
