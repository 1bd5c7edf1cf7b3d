//! The *inquiry*: the quorum operation that determines whether an object version is dead, so that its blocks can be
//! collected.
//!
//! A version is *dead* if no row refers to it and none ever can (`docs/design/blocks.md`). In a versioned bucket, an
//! *attempt log* lists the rows that may store an object (`docs/design/versioning.md`).

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::block::usage::RESTORED_UNTIL;
use trellis_spec::block::{Finding, Inquiry, RefersToBlocks};
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::listing::ReplyFilter;
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::recovery::must_search_versions;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, Row, VersionId, VersionedKey, successor};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::RowId;
use trellis_spec::version::VersionId::Null;
use trellis_spec::version::attempts::{AttemptInquiry, must_read_log};

use super::operations::ClusterError;
use crate::coordinator::quorum::replies::Rejections;
use crate::coordinator::routing::place::Target;
use crate::coordinator::versions::{KeyCommand, KeyOptions, KeyTarget};
use crate::coordinator::{AttemptResult, Contention, Coordinator};

impl Coordinator {
    /// Determines whether a version is dead. `owner` is the row that would refer to it, and `until_us` is the deadline
    /// for proposing it.
    pub async fn inquire(&self, owner: &Address, version: VersionId, until_us: u64) -> Finding<Row> {
        self.inquire_with_contention(owner, version, until_us, Contention::Expected).await
    }

    /// Like [`Self::inquire`], for background work. It returns no verdict while a client is changing the row.
    pub(crate) async fn inquire_in_background(
        &self,
        owner: &Address,
        version: VersionId,
        until_us: u64,
    ) -> Finding<Row> {
        self.inquire_with_contention(owner, version, until_us, Contention::Yielding).await
    }

    #[boxed]
    async fn inquire_with_contention(
        &self,
        owner: &Address,
        version: VersionId,
        until_us: u64,
        contention: Contention,
    ) -> Finding<Row> {
        let recovery = self.recovery.now();
        let inquiry = |sets| Inquiry::new(sets, owner.clone(), version, until_us);
        let AttemptResult { outcome, gate, .. } = self.inquire_row(owner, &inquiry, contention).await;
        let Some(key) = owner.versioned_key().filter(|_| matches!(outcome, Finding::Dead(_))) else {
            return outcome;
        };
        let log = key.attempt_log(version);
        let may_be_shared = must_read_log::<NodeRules>(gate) && key.version(Null) == *owner;
        if may_be_shared {
            match self.read_row(&Target::of(log.clone()), Fetch::Metadata).await {
                Ok(log_row) if log_row.live().is_none() => {}
                Ok(log_row) => return log_row.accepted.map_or(Finding::NoQuorum, Finding::Alive),
                Err(_) => return Finding::NoQuorum,
            }
        }
        let relies_on_log = may_be_shared || log == *owner;
        // Whatever has lost a reference may also have lost entries of the log.
        let may_be_rolled_back = self.recovery.predates_force(until_us) || until_us == RESTORED_UNTIL;
        let must_search = relies_on_log && must_search_versions::<NodeRules>(may_be_rolled_back);
        if must_search {
            match self.search_versions(&key, version, 1).await.map(|mut rows| rows.pop()) {
                Ok(None) => {}
                Ok(Some((row, _))) => return self.confirm_alive(&key, row, version).await,
                Err(_) => return Finding::NoQuorum,
            }
        }
        if recovery.proves_absence::<NodeRules>(self.recovery.now()) { outcome } else { Finding::NoQuorum }
    }

    /// Finds at most `limit` rows of the key that may store the object, whatever its attempt log lists.
    #[boxed]
    pub(crate) async fn search_versions(
        &self,
        key: &VersionedKey,
        object: VersionId,
        limit: usize,
    ) -> Result<Vec<(Address, Row)>, ClusterError> {
        let mut found = Vec::new();
        let single_row = |row: Address| ([&row.key[..], &[0]].concat(), row.key);
        let stamped_versions = (successor(&key.versions()).unwrap_or_default(), key.versions());
        for (to, from) in [single_row(key.row(RowId::Current)), single_row(key.version(Null)), stamped_versions] {
            let mut span = self.span(key.placement(), from, to);
            loop {
                let page = self.list_unrepaired(&span, ReplyFilter::All).await?.page;
                for (row_key, row) in page.live().filter(|(_, row)| row.names(object)) {
                    let placement = key.placement();
                    let key = row_key.clone();
                    found.push((Address { placement, key }, row.clone()));
                    if found.len() == limit {
                        return Ok(found);
                    }
                }
                let Some(bound) = page.bound else { break };
                span.from = bound;
            }
        }
        Ok(found)
    }

    /// Reads a row that a search has found. The search repairs nothing, so the value may have been on a minority.
    #[boxed]
    async fn confirm_alive(&self, key: &VersionedKey, row: Address, object: VersionId) -> Finding<Row> {
        if row == key.row(RowId::Current) {
            // The current row keeps its copy of a deleted version until the key is read, which clients may never do.
            let target = KeyTarget { key: key.clone(), gate: GateState::default() };
            let read = self.run_key(&target, KeyCommand::Get(Fetch::Metadata), KeyOptions::default());
            if read.await.outcome.is_err() {
                return Finding::NoQuorum;
            }
        }
        match self.read_row(&Target::of(row), Fetch::Metadata).await {
            Ok(found) if found.live().is_some_and(|row| row.names(object)) => {
                found.accepted.map_or(Finding::NoQuorum, Finding::Alive)
            }
            Ok(_) | Err(_) => Finding::NoQuorum,
        }
    }

    /// Determines whether an attempt in a log has stored `object`, or still can.
    pub async fn inquire_attempt(
        &self,
        attempt: &AttemptInquiry,
        object: VersionId,
        contention: Contention,
    ) -> Finding<Row> {
        let inquiry = |sets| Inquiry::new(sets, attempt.row.clone(), object, attempt.until).of_attempt(true);
        self.inquire_row(&attempt.row, &inquiry, contention).await.outcome
    }

    /// Runs an inquiry on this one row, regardless of restored versions that share the object.
    #[boxed]
    async fn inquire_row(
        &self,
        owner: &Address,
        inquiry: &(dyn Fn(ReplicaSets) -> Inquiry<Row, NodeRules> + Sync),
        contention: Contention,
    ) -> AttemptResult<Finding<Row>> {
        let recovery = self.recovery.now();
        if !recovery.allows_deletion::<NodeRules>() {
            // A forced layout has not been reconciled yet. The inquiry must wait, because it would write a tombstone,
            // possibly to a shard that does not own the key.
            let outcome = Finding::NoQuorum;
            let gate = Gate::default();
            let rejections = Rejections::default();
            return AttemptResult { outcome, gate, rejections };
        }
        let place = self.place_at(owner);
        let inquiry = inquiry(place.sets.clone());
        let target = Target::of(owner.clone());
        let mut result = self.run(&target, place, inquiry, Stamp::ZERO, contention).await;
        if !recovery.proves_absence::<NodeRules>(self.recovery.now()) {
            result.outcome = Finding::NoQuorum;
        }
        result
    }
}
