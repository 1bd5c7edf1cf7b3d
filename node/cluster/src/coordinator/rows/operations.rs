//! Reads and unconditional writes of rows, as the object store calls them.

use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::{NodeFlaw, NodeRules, lacks};
use trellis_link::Lane;
use trellis_spec::gate::Gate;
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Answer, Call};
use trellis_spec::quorum::{Verdict, Vote};
use trellis_spec::register::{
    Accepted, Content, Fetch, OpId, Read, ReadOutcome, Reply, Request, Write, WriteMode, WriteOutcome,
};
use trellis_spec::row::{Row, gate_of};
use trellis_spec::stamp::Stamp;

use crate::coordinator::quorum::poll::Told;
use crate::coordinator::routing::place::{Place, Spread, Subject, Target};
use crate::coordinator::{Contention, Coordinator, Ended};

/// Replicas are asked what became of a write for this part of the time that tombstones live: the row may be deleted as soon
/// as it is written, replicas honour orders to forget after half the time by their clocks, which differ.
const SHARE_OF_TOMBSTONE_AGE: u64 = 4;

/// Why an operation on rows was not completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// Too few replicas answered in time. Nothing was written.
    #[error("too few replicas responded in time")]
    Unreached,
    /// The write may take effect at any time, or never.
    #[error("the outcome of the write is unknown")]
    Unknown,
    /// The bucket's gate is closed. Replicas that have not closed it yet may hold the value; nobody will see it any more if
    /// the bucket goes.
    #[error("the bucket is being deleted")]
    Gated,
    /// Too many disks are full. Nothing was acknowledged.
    #[error("too many disks are full")]
    Full,
    /// The other nodes contradict this node's clock. Nothing was written.
    #[error("this node's clock is out of sync with its peers")]
    Clock,
}

/// What a read found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The newest value; a tombstone where one was deleted, nothing where none ever was.
    pub accepted: Option<Accepted<Row>>,
    /// Whether some replica's gate is closed: then the bucket may be gone.
    pub gate: Gate,
}

impl Found {
    /// The live value.
    pub fn live(&self) -> Option<&Row> {
        self.accepted.as_ref()?.content.live()
    }

    /// The live value, taken out.
    pub fn into_live(self) -> Option<Row> {
        match self.accepted?.content {
            Content::Value(row) => Some(row),
            Content::Tombstone => None,
        }
    }
}

impl Coordinator {
    /// A linearizable read.
    pub async fn read(&self, target: &Target, fetch: Fetch) -> Result<Found, ClusterError> {
        let place = self.place_at(&target.address);
        self.read_at(place, target.into(), fetch).await
    }

    /// Whether this node's replica of the row is corrupt. It explains a failed read.
    pub fn is_corrupt_here(&self, target: &Target) -> bool {
        let row = self.local_row(&target.address, Fetch::Full);
        row.is_err_and(|error| error.is_corrupt())
    }

    /// Whether this node is the sole replica of a corrupt row.
    pub fn is_lost_here(&self, target: &Target) -> bool {
        self.replica.is_sole_replica(self.place_at(&target.address).partition) && self.is_corrupt_here(target)
    }

    /// A read that waits for every replica, and brings the newest value that any of them holds to all.
    pub async fn read_from_all(&self, target: &Target) -> Result<Found, ClusterError> {
        let place = self.place_row(&target.address.placement, &target.address.key, Spread::Everybody);
        self.read_at(place, target.into(), Fetch::Head).await
    }

    /// The same for a row that this node stores in a partition.
    pub(crate) async fn bring_to_all(&self, partition: Partition, stored: &[u8]) -> Result<Found, ClusterError> {
        let (place, key) = self.place_stored(partition, stored, Spread::Everybody);
        let gate = gate_of(&key);
        let row = Subject {
            key: &key,
            gate: gate.as_ref(),
        };
        self.read_at(place, row, Fetch::Head).await
    }

    /// May anybody have been shown something of this row that has this stamp or a later one? A value that was shown is
    /// on a majority, or something newer is. Nothing is brought anywhere and no gate is asked: for rows whose bucket is
    /// gone.
    pub async fn may_have_shown(&self, target: &Target, from: Stamp) -> bool {
        let known_for_us = self.limits.tombstone_age_us() / SHARE_OF_TOMBSTONE_AGE;
        if self.env.clock.wall_us().saturating_sub(from.time) > known_for_us {
            return true;
        }
        let place = self.place_at(&target.address);
        let read = || Call::Row {
            key: target.address.key.clone(),
            gate: None,
            request: Request::Read(Fetch::Head),
        };
        let asked = place.sets.members().into_iter().map(|node| (node, read()));
        let is_older = |answer| {
            if let Answer::Row { reply, .. } = answer
                && let Reply::Row { accepted, .. } = reply
            {
                Some(accepted.is_none_or(|held| held.ballot < from))
            } else {
                None
            }
        };
        let have_only_older = |told: &Told<bool>| {
            let vote = |node| {
                if told.get(&node) == Some(&true) {
                    Vote::Yes
                } else {
                    Vote::Open
                }
            };
            place.sets.verdict(vote) == Verdict::Reached
        };
        let limit = Duration::from_millis(self.limits.request_deadline_ms);
        let is_enough = |told: &Told<bool>| told.values().any(|older| !older) || have_only_older(told);
        let told = self
            .poll(&place, Lane::Control, asked, limit, is_older, is_enough)
            .await;
        !have_only_older(&told)
    }

    #[boxed]
    async fn read_at<'a>(&'a self, place: Place, row: Subject<'a>, fetch: Fetch) -> Result<Found, ClusterError> {
        let attempt: Read<Row, NodeRules> = Read::new(place.sets.clone(), fetch);
        let ended = self.run(row, place, attempt, Stamp::ZERO, Contention::Expected).await;
        match ended.outcome {
            ReadOutcome::Found(accepted) => Ok(Found {
                accepted,
                gate: ended.gate,
            }),
            ReadOutcome::Gated => Err(ClusterError::Gated),
            ReadOutcome::Unreached if ended.full => Err(ClusterError::Full),
            ReadOutcome::Unreached if lacks(NodeFlaw::UnreachedIsAbsent) => Ok(Found {
                accepted: None,
                gate: ended.gate,
            }),
            ReadOutcome::Unreached => Err(ClusterError::Unreached),
        }
    }

    /// An unconditional write, in one round trip. No stamp after `until_us` carries it.
    pub async fn write(
        &self,
        target: &Target,
        op: OpId,
        content: Content<Row>,
        until_us: u64,
    ) -> Result<Stamp, ClusterError> {
        self.check_clock().await?;
        let first = self.first_stamp(&target.address).await;
        let place = self.place_at(&target.address);
        let attempt: Write<Row, NodeRules> = Write::new(
            self.limits.unconditional_writes,
            place.sets.clone(),
            op,
            content,
            until_us,
        );
        let ended = self.run(target, place, attempt, first, Contention::Unlikely).await;
        written(&ended)
    }

    /// A write under a stamp that was agreed on elsewhere, never under another: a newer value stays.
    #[boxed]
    pub async fn write_under(
        &self,
        target: &Target,
        op: OpId,
        content: Content<Row>,
        stamp: Stamp,
    ) -> Result<Stamp, ClusterError> {
        self.check_clock().await?;
        let place = self.place_at(&target.address);
        let attempt: Write<Row, NodeRules> = Write::new(WriteMode::Strict, place.sets.clone(), op, content, stamp.time);
        let ended = self.run(target, place, attempt, stamp, Contention::Unlikely).await;
        written(&ended)
    }
}

fn written(ended: &Ended<WriteOutcome>) -> Result<Stamp, ClusterError> {
    match ended.outcome {
        WriteOutcome::Written(stamp) => Ok(stamp),
        WriteOutcome::Gated => Err(ClusterError::Gated),
        WriteOutcome::Unknown if ended.full => Err(ClusterError::Full),
        WriteOutcome::Unknown if lacks(NodeFlaw::UnknownIsDone) => Ok(Stamp::ZERO),
        WriteOutcome::Unknown => Err(ClusterError::Unknown),
    }
}
