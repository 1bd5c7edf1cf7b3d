//! Handles SIGINT and SIGTERM in tools that start processes, so that no child process is left behind.

use std::io;

use tokio::signal::unix::{SignalKind, signal};

/// A signal arrived before the work had finished.
#[derive(Debug, thiserror::Error)]
#[error("interrupted; all child processes were stopped")]
pub struct Interrupted;

/// Runs `work` until it finishes or SIGINT or SIGTERM arrives. A signal drops the future, which kills its processes.
pub async fn until_interrupted<T, E>(work: impl Future<Output = Result<T, E>>) -> Result<T, E>
where
    E: From<io::Error> + From<Interrupted>,
{
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        result = work => result,
        _ = interrupt.recv() => Err(Interrupted.into()),
        _ = terminate.recv() => Err(Interrupted.into()),
    }
}
