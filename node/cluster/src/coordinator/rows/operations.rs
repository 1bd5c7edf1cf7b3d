//! Reads of rows, and unconditional writes of internal rows.

use trellis_env::boxed;
use trellis_env::seeded::{NodeFlaw, NodeRules, has_flaw};
use trellis_spec::gate::Gate;
use trellis_spec::layout::Partition;
use trellis_spec::register::{Accepted, Content, Fetch, OpId, Read, ReadOutcome, Write, WriteMode, WriteOutcome};
use trellis_spec::row::{Address, BucketId, Row, gate_of};
use trellis_spec::stamp::Stamp;
use trellis_storage::StorageFault;

use crate::common::keyspace::CellsError;
use crate::coordinator::quorum::hold::Hold;
use crate::coordinator::routing::place::{Place, Spread, Subject, Target};
use crate::coordinator::{AttemptResult, Contention, Coordinator};
use crate::replica::fencing::CORRUPT_ROW;

/// Why an operation on rows failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// Too few replicas responded in time. Nothing was written.
    #[error("too few replicas responded in time")]
    NoQuorum,
    /// A replica has abstained from a corrupt row, and the others were no quorum. Nothing was written.
    #[error("the data is corrupt on a replica, and too few intact replicas responded; run `trellis status`")]
    Corrupt,
    /// The write may take effect at any time, or never.
    #[error("the outcome of the write is unknown")]
    Unknown,
    /// The bucket's gate has rejected the request. Unless it was a client's unconditional write, replicas whose gate is
    /// still open may hold the value, but it is never visible if the deletion of the bucket succeeds.
    #[error("the bucket is being deleted")]
    Gated,
    /// Too many disks are full. Nothing was acknowledged.
    #[error("too many disks are full")]
    Full,
    /// Too many replicas cannot write for another reason than lack of space. Nothing was acknowledged.
    #[error("too few replicas can write metadata: {0}")]
    Unwritable(StorageFault),
    /// Too many replicas have rejected the request, because their disks are overloaded. Nothing was acknowledged.
    #[error("too many disks are overloaded")]
    Overloaded,
    /// The other nodes, or the recorded date of a single node, contradict this node's clock. Nothing was written.
    #[error("this node's clock is out of sync with its peers")]
    Clock,
}

impl ClusterError {
    /// The error of an operation without a quorum, after a replica has sent this body instead of a result.
    pub(crate) fn after_rejection(self, body: &[u8]) -> Self {
        match StorageFault::decode(body) == Some(StorageFault::Overloaded) {
            true => ClusterError::Overloaded,
            false if body.starts_with(CORRUPT_ROW) => ClusterError::Corrupt,
            false => self,
        }
    }
}

/// The result of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The newest value: a tombstone if the row was deleted, or `None` if it is absent.
    pub accepted: Option<Accepted<Row>>,
    /// The gate as the replicas reported it. If it is closed, the bucket may have been deleted.
    pub gate: Gate,
}

impl Found {
    /// The live value.
    pub fn live(&self) -> Option<&Row> {
        self.accepted.as_ref()?.content.live()
    }

    /// Converts the result into its live value.
    pub fn into_live(self) -> Option<Row> {
        match self.accepted?.content {
            Content::Value(row) => Some(row),
            Content::Tombstone => None,
        }
    }
}

impl Coordinator {
    /// A linearizable read.
    pub async fn read_row(&self, target: &Target, fetch: Fetch) -> Result<Found, ClusterError> {
        self.read_row_holding(target, fetch, &Hold::new(self)).await
    }

    /// A linearizable read of a row's live value, without its inline body.
    #[boxed]
    pub(crate) async fn read_live(&self, address: Address) -> Result<Option<Row>, ClusterError> {
        Ok(self.read_row(&Target::of(address), Fetch::Metadata).await?.into_live())
    }

    /// The name in a bucket's row, for messages. `None` if the row cannot be read.
    pub(crate) async fn read_bucket_name(&self, id: BucketId) -> Option<String> {
        let row = self.read_live(Address::bucket(id)).await.ok()??;
        Some(row.bucket()?.name.clone())
    }

    /// Like [`Self::read_row`], for an operation that keeps its *hold*, which delays other writes of the key, across
    /// several steps.
    pub async fn read_row_holding(
        &self,
        target: &Target,
        fetch: Fetch,
        hold: &Hold<'_>,
    ) -> Result<Found, ClusterError> {
        let row = Subject { hold: Some(hold), ..target.into() };
        loop {
            hold.start_read();
            let result = self.read_at(self.place_at(&target.address), row, fetch).await;
            if !hold.finish_read() {
                return result;
            }
        }
    }

    /// Whether this node's replica of the row is corrupt.
    pub fn is_corrupt_here(&self, target: &Target) -> bool {
        let row = self.local_row(&target.address, Fetch::Full);
        row.is_err_and(|error| error.is_corrupt())
    }

    /// Whether this node is the sole replica of a corrupt row, or has declared its body lost.
    pub fn is_lost_here(&self, target: &Target) -> bool {
        let partition = self.place_at(&target.address).partition;
        if self.replica.is_sole_replica(partition) {
            return self.is_corrupt_here(target);
        }
        self.replica.repairs().corrupt.affects(partition)
            && matches!(self.local_row(&target.address, Fetch::Full), Err(CellsError::LostBody))
    }

    /// A read that waits for every replica, and writes the newest value back to all of them.
    pub async fn read_row_from_all(&self, target: &Target) -> Result<Found, ClusterError> {
        let place = self.place_row(&target.address.placement, &target.address.key, Spread::AllReplicas);
        self.read_at(place, target.into(), Fetch::Metadata).await
    }

    /// Like [`Self::read_row`], for a row that this node stores in a partition. With [`Spread::AllReplicas`], it is
    /// like [`Self::read_row_from_all`].
    pub(crate) async fn read_stored(
        &self,
        partition: Partition,
        stored_key: &[u8],
        spread: Spread,
        fetch: Fetch,
    ) -> Result<Found, ClusterError> {
        let (place, key) = self.place_stored(partition, stored_key, spread);
        let gate = gate_of(&key);
        let row = Subject { key: &key, gate: gate.as_ref(), hold: None };
        self.read_at(place, row, fetch).await
    }

    #[boxed]
    async fn read_at<'a>(&'a self, place: Place, row: Subject<'a>, fetch: Fetch) -> Result<Found, ClusterError> {
        let attempt: Read<Row, NodeRules> = Read::new(place.sets.clone(), fetch);
        let result = self.run(row, place, attempt, Stamp::ZERO, Contention::Expected).await;
        match result.outcome {
            ReadOutcome::Found(accepted) => Ok(Found { accepted, gate: result.gate }),
            ReadOutcome::Gated => Err(ClusterError::Gated),
            ReadOutcome::NoQuorum if !result.rejections.by_all && has_flaw(NodeFlaw::UnreachedIsAbsent) => {
                Ok(Found { accepted: None, gate: result.gate })
            }
            ReadOutcome::NoQuorum => Err(result.rejections.or_no_quorum()),
        }
    }

    /// An unconditional write, in one round trip. It uses no stamp later than `until_us`.
    ///
    /// It can take effect more than once if it races with another write, so a client's write needs [`Self::write_once`].
    pub async fn write_row(
        &self,
        target: &Target,
        op: OpId,
        content: Content<Row>,
        until_us: u64,
    ) -> Result<Stamp, ClusterError> {
        self.check_clock().await?;
        let first_stamp = self.stamp(Stamp::ZERO);
        let place = self.place_at(&target.address);
        let attempt: Write<Row, NodeRules> =
            Write::new(WriteMode::Available, place.sets.clone(), op, content, until_us);
        let result = self.run(target, place, attempt, first_stamp, Contention::Unlikely).await;
        write_result(&result)
    }

    /// Writes under a stamp that was agreed on elsewhere. It never retries under another stamp, so a newer value is
    /// preserved.
    #[boxed]
    pub async fn write_row_under(
        &self,
        target: &Target,
        op: OpId,
        content: Content<Row>,
        stamp: Stamp,
    ) -> Result<Stamp, ClusterError> {
        self.check_clock().await?;
        let place = self.place_at(&target.address);
        let attempt: Write<Row, NodeRules> = Write::new(WriteMode::Strict, place.sets.clone(), op, content, stamp.time);
        let result = self.run(target, place, attempt, stamp, Contention::Unlikely).await;
        write_result(&result)
    }
}

fn write_result(result: &AttemptResult<WriteOutcome>) -> Result<Stamp, ClusterError> {
    match result.outcome {
        WriteOutcome::Written(stamp) => Ok(stamp),
        WriteOutcome::Gated => Err(ClusterError::Gated),
        WriteOutcome::Unknown if !result.rejections.by_all && has_flaw(NodeFlaw::UnknownIsDone) => Ok(Stamp::ZERO),
        WriteOutcome::Unknown => Err(result.rejections.or_unknown()),
    }
}
