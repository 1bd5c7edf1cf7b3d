//! Both ends of the handover of a block: an owner verifies its pieces, and the former owner drops its references.

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_spec::block::{DropOutcome, drop_reference};
use trellis_spec::layout::Partition;
use trellis_spec::row::{BlockName, BlockReference, VersionId};
use trellis_spec::share::{Pieces, Share};
use trellis_spec::trace::{Record, Release, ReleaseStep};
use trellis_storage::BlocksError;

use super::pieces::files_of;
use super::{BlockStore, BlockStoreError, Inner};
use crate::common::keyspace::CellsError;
use crate::common::reader::read;
use crate::permit::{Permit, Removal};

/// What an owner has of a block.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct VerifiedBlock {
    /// The requested versions whose references are durable on the owner.
    pub(crate) versions: Vec<VersionId>,
    /// The pieces that it has just read and hashed. None are read unless it has one of the references.
    pub(crate) pieces: Pieces,
}

impl BlockStore {
    /// Verifies a block for the versions of these references. Also returns the error of a file that is unreadable.
    #[boxed]
    pub(crate) async fn verify_for<'a>(
        &'a self,
        partition: Partition,
        name: BlockName,
        references: &'a [BlockReference],
    ) -> Result<(VerifiedBlock, Option<BlocksError>), CellsError> {
        let inner = &*self.inner;
        // Under the lock, no file is still being written, and no conversion replaces one between two reads.
        let _lock = inner.lock(name).await;
        let mut verified = VerifiedBlock::default();
        for reference in references.iter().filter(|reference| reference.block == name) {
            if read(&*inner.rows, || inner.references.has(partition, reference)).await? {
                verified.versions.push(reference.version);
            }
        }
        if verified.versions.is_empty() {
            return Ok((verified, None));
        }
        let state = read(&*inner.rows, || inner.references.state_of(partition, name)).await?;
        inner.durable(state.written_at).await?;
        let files = inner.files(name).await;
        let mut error = files.error;
        // The copy is last in the list, and makes reading the fragments unnecessary.
        for (share, file) in files_of(name, files.pieces).into_iter().rev() {
            match inner.get_durable(file).await {
                Ok(Some(_)) => verified.pieces = verified.pieces | share.into(),
                Ok(None) => {}
                Err(failure) => error = Some(failure),
            }
            if verified.pieces.contains(Share::Copy) {
                break;
            }
        }
        Ok((verified, error))
    }

    /// Drops a reference of a partition that this node has left, unless the permit no longer holds. If the block has no
    /// other reference, its grace period starts at `now_us`.
    pub(crate) async fn release(
        &self,
        permit: Permit,
        reference: BlockReference,
        now_us: u64,
    ) -> Result<DropOutcome, BlockStoreError> {
        let inner = self.inner.clone();
        let release = async move { inner.release(permit, &reference, now_us).await };
        self.run_to_completion("leave a partition", release).await
    }
}

impl Inner {
    async fn release(
        &self,
        permit: Permit,
        reference: &BlockReference,
        now_us: u64,
    ) -> Result<DropOutcome, BlockStoreError> {
        self.rows.ready().await.map_err(CellsError::from)?;
        // This lock also guards new references and verifications, and both adopt their view first. A node that relies
        // on this one under a newer layout has therefore either voided the permit, or finds the reference gone.
        let _lock = self.lock(reference.block).await;
        let snapshot = self.layouts.now();
        if !permit.is_left(&snapshot, &self.cleared) {
            return Ok(DropOutcome::Kept);
        }
        let partition = self.assignment(reference.block).partition;
        permit.assert_for(Removal::HandedOverReference(partition, snapshot.peer.knowledge.view(partition)));
        drop(snapshot);
        let has_others = read(&*self.rows, || self.references.has_others(partition, reference)).await?;
        let outcome = drop_reference(has_others, now_us);
        self.remove(partition, reference, outcome).await?;
        self.record(&reference.block, || {
            Record::Released(ReleaseStep {
                partition,
                reference: reference.clone(),
                why: Release::Left,
                others: has_others,
                now_us,
                dropped: outcome,
            })
        });
        Ok(outcome)
    }
}
