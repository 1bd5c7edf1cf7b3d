//! What starts nodes: a server of a cluster, or a whole cluster to try; and what is looked at before.

mod certificate;
pub mod dev;
pub(crate) mod first_start;
pub(crate) mod front;
pub mod node;
mod operator;
pub mod preflight;
pub(crate) mod provisional;
pub(crate) mod runtime;
pub(crate) mod salvage;
mod secret_check;
pub mod server;
