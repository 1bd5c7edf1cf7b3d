//! Issues the *dots* of this process, which are the unique names of its writes to K2V items (`docs/design/k2v.md`).
//!
//! A dot that reaches no replica is a gap in the partition's version vector. Every gap enlarges the *markers* of range
//! polls, which record the writes that a client has seen. A rejected write is normally *cancelled*, which fills its
//! gap. If that is not possible, similar writes are likely to be rejected too. They get their dots from a spare
//! sequence, which does not appear in any vector until one of them succeeds.

use std::collections::{BTreeMap, VecDeque};

use trellis_env::Env;
use trellis_env::seeded::NodeRules;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::causal::{Dot, DotIssuer};
use trellis_spec::layout::Partition;
use trellis_spec::row::RowKey;
use trellis_spec::stamp::Incarnation;

/// The number of full items that are remembered for each partition.
const FULL_ITEMS_MAX: usize = 32;

/// The sources of this process's dots.
#[derive(Default)]
pub(in crate::coordinator) struct Dots(Mutex<BTreeMap<Partition, Issuers>>);

/// Each issuer has its own incarnation, so that a token from another partition can never name one of its dots.
#[derive(Default)]
struct Issuers {
    usual: Option<DotIssuer>,
    spare: Option<DotIssuer>,
    /// The items whose last write was rejected and not cancelled, oldest first.
    full_items: VecDeque<RowKey>,
    /// Whether the replicas had no space for the last insert.
    are_disks_full: bool,
}

impl Dots {
    pub(super) fn issue(&self, partition: Partition, key: &RowKey, is_insert: bool, env: &Env) -> Dot {
        let mut partitions = self.lock();
        let issuers = partitions.entry(partition).or_default();
        let issuer = if (is_insert && issuers.are_disks_full) || issuers.full_items.contains(key) {
            &mut issuers.spare
        } else {
            &mut issuers.usual
        };
        (issuer.get_or_insert_with(|| DotIssuer::new(Incarnation(env.random_u64())))).issue::<NodeRules>()
    }

    pub(super) fn record_success(&self, partition: Partition, key: &RowKey, is_insert: bool) {
        let mut partitions = self.lock();
        let issuers = partitions.entry(partition).or_default();
        issuers.full_items.retain(|full| full != key);
        issuers.are_disks_full &= !is_insert;
    }

    pub(super) fn record_full_item(&self, partition: Partition, key: &RowKey) {
        let mut partitions = self.lock();
        let full_items = &mut partitions.entry(partition).or_default().full_items;
        full_items.retain(|full| full != key);
        if full_items.len() == FULL_ITEMS_MAX {
            full_items.pop_front();
        }
        full_items.push_back(key.clone());
    }

    pub(super) fn record_full_disks(&self, partition: Partition) {
        self.lock().entry(partition).or_default().are_disks_full = true;
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Partition, Issuers>> {
        self.0.lock()
    }
}
