//! Reloads the certificates on SIGHUP.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};
use trellis_env::Env;
use trellis_s3api::front::WallTime;

use trellis_server::node::Node;

/// The SIGHUP signals of the process.
pub(crate) struct Reloads(Signal);

impl Reloads {
    /// From now on, SIGHUP does not terminate the process. A signal that arrives while the node starts is handled afterwards.
    pub(crate) fn listen() -> io::Result<Self> {
        signal(SignalKind::hangup()).map(Reloads)
    }

    /// Handles the signals in the background.
    pub(crate) fn apply_to(mut self, env: &Env, node: &Node) {
        let certificates = node.admin_context().certificates().cloned();
        let clock = env.clock.clone();
        let reload = async move {
            while self.0.recv().await.is_some() {
                let Some(certificates) = certificates.clone() else {
                    tracing::info!("received SIGHUP, but no certificates are configured; other changes need a restart");
                    continue;
                };
                tracing::info!("received SIGHUP; reloading the certificates");
                // The reload logs its own result.
                let to_reload = certificates.clone();
                let _ = tokio::task::spawn_blocking(move || to_reload.reload()).await;
                let now = WallTime::from_seconds((clock.wall_us() / 1_000_000).cast_signed());
                for warning in certificates.warnings(now) {
                    tracing::warn!("after the reload: {warning}");
                }
            }
        };
        env.spawner.spawn("reload", Box::pin(reload));
    }
}
