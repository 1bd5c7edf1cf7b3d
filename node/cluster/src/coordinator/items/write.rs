//! Writes of K2V items, including those that find their item full.
//!
//! Each attempt of a write has a unique name, its *dot*, and a *token* lists the dots of the values that it replaces
//! (`docs/design/k2v.md`). [`trellis_spec::causal`] has the rules for equal values and for *cancellations*, which fill
//! the gap that the dot of a rejected write would leave in the partition's version vector.

use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::causal::{Command, Dot, Token, Value};
use trellis_spec::row::{Blob, RowKey};

use super::{ItemClient, ItemError};
use crate::common::item_keys::NO_ITEM;
use crate::coordinator::Coordinator;
use crate::coordinator::rows::operations::ClusterError;

/// How often a write reads a full item again, because other nodes keep adding equal values.
const FULL_ITEM_READS: usize = 3;

/// An insert, or a delete if it has no content, with the state of its attempts.
pub struct PendingWrite {
    key: RowKey,
    token: Token,
    content: Option<Blob>,
    /// The value of the current attempt. It takes effect once, however often it is sent.
    current: Option<Value<Blob>>,
    /// The rejected attempts that some replica may have accepted. The token covers them.
    undecided: Vec<Dot>,
}

impl PendingWrite {
    pub fn new(key: RowKey, token: Token, content: Option<Blob>) -> Self {
        let (current, undecided) = Default::default();
        PendingWrite { key, token, content, current, undecided }
    }

    /// Extends the token by the values that equal this write's. Returns whether there were any.
    fn replace_equal_values(&mut self, values: &[Value<Blob>]) -> bool {
        let token = (self.token).with_equal_values::<_, NodeRules>(values, self.content.as_deref());
        std::mem::replace(&mut self.token, token) != self.token
    }

    fn item_full(&self) -> ItemError {
        let is_rejected_by_all = self.undecided.is_empty();
        ItemError::ItemFull { is_rejected_by_all }
    }
}

impl ItemClient<'_> {
    /// Writes to a quorum. The call can be repeated after it has encountered a closed gate.
    pub async fn write(&self, write: &mut PendingWrite) -> Result<(), ItemError> {
        match self.attempt(write).await {
            Err(ItemError::ItemFull { .. }) => self.write_to_full_item(write).await,
            result => result,
        }
    }

    /// Cancels a write whose bucket has been deleted, because other buckets share the partition's vector.
    pub async fn abandon(&self, mut write: PendingWrite) {
        if let Some(value) = write.current.take() {
            self.cancel(&write.key, value.dot).await;
        }
    }

    async fn attempt(&self, write: &mut PendingWrite) -> Result<(), ItemError> {
        let Coordinator { env, dots, .. } = self.coordinator;
        let place = self.place(&write.key);
        let is_insert = write.content.is_some();
        let partition = place.partition;
        let created_ms = self.coordinator.creation_ms().await.map_err(ItemError::Cluster)?;
        let is_first_attempt = write.current.is_none();
        // After an earlier attempt, the error must not claim that nothing was stored.
        if is_insert && is_first_attempt && write.undecided.is_empty() {
            self.coordinator.check_space_in(|| partition).await?;
        }
        let value = write.current.get_or_insert_with(|| {
            let dot = dots.issue(partition, &write.key, is_insert, env);
            Value::new(dot, &write.token, write.content.clone(), created_ms)
        });
        let result = self.run(&write.key, place, Command::Write(value.clone()), None).await.map(drop);
        match result {
            Ok(()) => {
                dots.record_success(partition, &write.key, is_insert);
                for dot in std::mem::take(&mut write.undecided) {
                    self.cancel(&write.key, dot).await;
                }
            }
            Err(ItemError::ItemFull { is_rejected_by_all }) => self.end_rejected(write, is_rejected_by_all).await,
            // The write is not cancelled, because that would use the space that nearly full disks reserve for
            // deletions.
            Err(ItemError::Cluster(ClusterError::Full | ClusterError::Unwritable(_))) => {
                dots.record_full_disks(partition)
            }
            // Every replica has shed the write. If an earlier attempt had the same dot, some may have stored that.
            Err(ItemError::Cluster(ClusterError::Overloaded)) if is_first_attempt => self.end_shed(write).await,
            Err(_) => {}
        }
        result
    }

    /// Ends an attempt that found its item full. The next attempt gets a new dot.
    #[boxed]
    async fn end_rejected(&self, write: &mut PendingWrite, is_rejected_by_all: bool) {
        let Some(value) = write.current.take() else { return };
        if is_rejected_by_all {
            return self.cancel(&write.key, value.dot).await;
        }
        let partition = self.place(&write.key).partition;
        self.coordinator.dots.record_full_item(partition, &write.key);
        write.undecided.push(value.dot);
        write.replace_equal_values(&[value]);
    }

    /// Cancels an attempt that every replica has shed because its disk is overloaded.
    #[boxed]
    async fn end_shed(&self, write: &mut PendingWrite) {
        if let Some(value) = write.current.take() {
            let place = self.place(&write.key);
            let command = Command::Write(Value::cancellation(value.dot));
            let _ = self.run(&NO_ITEM.to_vec(), place, command, None).await;
        }
    }

    /// Fills the gap that a dot would leave in the partition's vector. If this fails, only the gap remains.
    #[boxed]
    async fn cancel(&self, key: &RowKey, dot: Dot) {
        let command = Command::Write(Value::cancellation(dot));
        let _ = self.run(key, self.place(key), command, None).await;
    }

    /// Retries a write to a full item so that it replaces the item's values with the same content. Only one write at a
    /// time reads the item, because that write makes room for many others.
    #[boxed]
    async fn write_to_full_item(&self, write: &mut PendingWrite) -> Result<(), ItemError> {
        let Coordinator { env, limits, full_item_locks: locks, .. } = self.coordinator;
        let lock = &locks[usize::from(self.place(&write.key).partition.0) % locks.len()];
        let timeout = Duration::from_millis(limits.request_deadline_ms);
        let mut result = Err(write.item_full());
        if lock.try_lock().is_err() {
            drop(env.timeout(timeout, lock.lock()).await);
            result = self.attempt(write).await;
        }
        for _ in 0..FULL_ITEM_READS {
            if !matches!(result, Err(ItemError::ItemFull { .. })) {
                break;
            }
            let Ok(_guard) = env.timeout(timeout, lock.lock()).await else {
                result = Err(ClusterError::NoQuorum.into());
                break;
            };
            let siblings = self.read(&write.key).await;
            result = match siblings.map(|siblings| write.replace_equal_values(siblings.values())) {
                Ok(true) => self.attempt(write).await,
                Ok(false) | Err(ItemError::Unreadable(..)) => break,
                Err(error) => Err(error),
            };
        }
        match result {
            Err(ItemError::ItemFull { .. }) => Err(write.item_full()),
            Err(ItemError::Cluster(error)) if error != ClusterError::Gated && !write.undecided.is_empty() => {
                Err(ClusterError::Unknown.into())
            }
            result => result,
        }
    }
}
