//! Runs operations on blocks so that cancelling the caller does not release their locks early.

use tokio::sync::oneshot;

use super::{BlockStore, BlockStoreError};

impl BlockStore {
    /// Runs `work` in a separate task, so that it finishes even if the caller is cancelled.
    pub(super) async fn run_to_completion<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl Future<Output = Result<T, BlockStoreError>> + Send + 'static,
    ) -> Result<T, BlockStoreError> {
        let (sender, receiver) = oneshot::channel();
        let task = async move {
            let result = work.await;
            // The caller may have stopped waiting.
            let _ = sender.send(result);
        };
        self.env.spawner.spawn(name, Box::pin(task));
        receiver.await.map_err(|_| BlockStoreError::Stopping)?
    }
}
