//! The evidence about the rows and K2V values that this node no longer serves.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::gate::contents_are_dead;
use trellis_spec::handover::{Evidence, Verdict, verdict};
use trellis_spec::layout::Partition;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Fetch};
use trellis_spec::row::{Address, BucketId, Placement, Row, VersionedKey, bucket_of, gate_and_fence_keys};
use trellis_spec::shard::{ShardMap, object_key_of, relocate};
use trellis_spec::version::RowId;

use super::pass::Pass;
use crate::bandwidth::ReadKind;
use crate::common::item_keys::bucket_in;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::common::row_names::{describe, describe_item};
use crate::coordinator::routing::place::{Place, Spread};
use crate::health::losses::keys::bucket_name;
use crate::replica::handover::{ContentId, HandoverRequest, Report, Subject, fingerprint};
use crate::replica::rows::lost::stands_for_lost_metadata;
use crate::replica::versions::row_with_copy;
use crate::wire::{decode, shard_map_in};

/// The number of places at which a row is looked for: its partition, its shard, and the same for its version's row.
const ROUNDS: usize = 4;

/// A row or a value of this node, and where the owners store it.
struct Candidate {
    own: Subject,
    /// The metadata of a row.
    head: Option<Accepted<Row>>,
    partition: Partition,
    subject: Subject,
    /// Set if the row has moved to another shard of this bucket.
    moved_in: Option<BucketId>,
    evidence: BTreeMap<NodeId, Evidence>,
}

impl Candidate {
    fn has(&self, evidence: Evidence) -> bool {
        self.evidence.values().any(|reported| *reported == evidence)
    }

    fn record(&mut self, owner: NodeId, report: Report) {
        let evidence = match (report, &self.head) {
            (Report::Row(row), Some(head)) => {
                let body = head.content.live().and_then(Row::body_digest);
                Evidence::of_row::<NodeRules>(fingerprint(head), body, row)
            }
            (Report::Value(evidence), None) => evidence,
            (Report::Moved(bucket), _) => return self.moved_in = Some(bucket),
            (Report::Row(_), None) | (Report::Value(_), Some(_)) => return,
        };
        self.evidence.insert(owner, evidence);
    }

    /// The content of this candidate under the key of `subject`.
    fn content(&self, subject: &Subject) -> Option<ContentId> {
        Some(match subject {
            Subject::Row(key) => ContentId::Body(key.clone(), self.head.as_ref()?.content.live()?.body_digest()?),
            Subject::Value(key, dot) => ContentId::Value(key.clone(), *dot),
        })
    }

    /// The row of the version that a current row copies. The owners may need that version although their current row
    /// has changed, and this node's own row of it may be corrupt.
    fn copied_version(&self) -> Option<Subject> {
        let Subject::Row(key) = &self.subject else { return None };
        let (_, RowId::Current) = VersionedKey::of_row(key, 0)? else {
            return None;
        };
        row_with_copy(key, self.head.as_ref()?.content.live()?).map(Subject::Row)
    }
}

impl Pass<'_> {
    /// Returns the subjects of an epoch that may be removed. `moved_in` is the bucket of rows that have left their shard.
    #[boxed]
    pub(crate) async fn check_rows(
        &self,
        epoch: PartitionEpoch,
        subjects: Vec<Subject>,
        moved_in: Option<BucketId>,
    ) -> Result<Vec<Subject>, CellsError> {
        let mut removable = Vec::new();
        let mut candidates = Vec::new();
        for own in subjects {
            let head = match &own {
                // Gates and fences follow from the bucket's row. They are removed with the last row of the epoch.
                Subject::Row(key) if gate_and_fence_keys().contains(key) => continue,
                Subject::Row(key) => self.live_head(epoch, key).await?,
                Subject::Value(..) => None,
            };
            if matches!(own, Subject::Row(_)) && head.is_none() {
                removable.push(own);
                continue;
            }
            candidates.push(Candidate {
                subject: own.clone(),
                own,
                head,
                partition: epoch.partition,
                moved_in,
                evidence: BTreeMap::new(),
            });
        }
        for _ in 0..ROUNDS {
            let routed = self.route(std::mem::take(&mut candidates), &mut removable).await;
            for (partition, mut group) in routed {
                let place = self.coordinator.place_of(partition, Spread::Majorities);
                self.collect_evidence(&place, &mut group).await;
                for candidate in group {
                    candidates.extend(self.decide(epoch, &place, candidate, &mut removable).await?);
                }
            }
        }
        // These rows keep moving, or the map disagrees with the fences.
        self.report.lock().is_checking |= !candidates.is_empty();
        Ok(removable)
    }

    /// The metadata of a row, unless it has nothing that the owners or the operator could need.
    async fn live_head(&self, epoch: PartitionEpoch, key: &[u8]) -> Result<Option<Accepted<Row>>, CellsError> {
        let replica = &self.coordinator.replica;
        let head = match replica.read(|| replica.cells().load(epoch, key, Fetch::Metadata)).await {
            Err(error) if error.is_corrupt() => None,
            loaded => loaded?.value.accepted,
        };
        Ok(head.filter(|head| head.content.live().is_some() && !stands_for_lost_metadata(head)))
    }

    /// Groups the candidates by partition, and follows the shard maps for those that have moved.
    async fn route(
        &self,
        candidates: Vec<Candidate>,
        removable: &mut Vec<Subject>,
    ) -> BTreeMap<Partition, Vec<Candidate>> {
        let mut groups: BTreeMap<Partition, Vec<Candidate>> = BTreeMap::new();
        let mut buckets: BTreeMap<BucketId, Option<Row>> = BTreeMap::new();
        for mut candidate in candidates {
            if let (Some(bucket), Subject::Row(key)) = (candidate.moved_in.take(), &mut candidate.subject) {
                if let Entry::Vacant(entry) = buckets.entry(bucket) {
                    let row = self.coordinator.read_live(Address::bucket(bucket)).await;
                    entry.insert(row.ok().flatten());
                }
                let Some(row) = &buckets[&bucket] else {
                    self.report.lock().is_checking = true;
                    continue;
                };
                if row.bucket().is_some_and(|bucket| contents_are_dead::<NodeRules>(&bucket.state)) {
                    removable.push(candidate.own);
                    continue;
                }
                // The map was read after the move was reported, so its shard has had the row. If the row moves again,
                // that shard reports it in turn.
                let map = shard_map_in(row).unwrap_or_else(|| ShardMap::single(bucket));
                let shard = map.route::<NodeRules>(&object_key_of(key)).shard;
                relocate(key, shard);
                candidate.partition = self.coordinator.partition_of(&Placement::Index(shard, 0));
            }
            candidate.evidence.clear();
            groups.entry(candidate.partition).or_default().push(candidate);
        }
        groups
    }

    async fn collect_evidence(&self, place: &Place, candidates: &mut [Candidate]) {
        for owner in self.owners(place) {
            let is_open = |candidate: &&mut Candidate| {
                candidate.moved_in.is_none()
                    && verdict::<NodeRules>(&place.sets, &candidate.evidence, true) != Verdict::Remove
            };
            let open: Vec<&mut Candidate> = candidates.iter_mut().filter(is_open).collect();
            if open.is_empty() {
                return;
            }
            let mut reports = Vec::new();
            while reports.len() < open.len() {
                let remaining = open[reports.len()..].iter();
                let subjects: Vec<Subject> = remaining.map(|candidate| candidate.subject.clone()).collect();
                let request = self.request_reports(place, owner, subjects);
                match self.query(owner, (ReadKind::Row, 0), request).await {
                    Some(page) if !page.is_empty() => reports.extend(page),
                    Some(_) | None => break,
                }
            }
            for (candidate, report) in open.into_iter().zip(reports) {
                candidate.record(owner, report);
            }
        }
    }

    #[boxed]
    async fn request_reports<'a>(
        &'a self,
        place: &'a Place,
        owner: NodeId,
        subjects: Vec<Subject>,
    ) -> Option<Vec<Report>> {
        let coordinator = self.coordinator;
        let reply = coordinator.call_handover(owner, place, HandoverRequest::Report(subjects), Bytes::new());
        decode(&reply.await?).ok()
    }

    /// Acts on the verdict. Returns the candidate if it must be looked for in another place.
    async fn decide(
        &self,
        epoch: PartitionEpoch,
        place: &Place,
        mut candidate: Candidate,
        removable: &mut Vec<Subject>,
    ) -> Result<Option<Candidate>, CellsError> {
        if candidate.moved_in.is_some() {
            return Ok(Some(candidate));
        }
        let replica = &self.coordinator.replica;
        let is_lacking = candidate.has(Evidence::LacksContent) || candidate.has(Evidence::LacksMetadata);
        let content = match candidate.content(&candidate.own).filter(|_| is_lacking) {
            Some(own) => replica.read(|| replica.content_in(epoch, &own)).await?,
            None => None,
        };
        let verdict = verdict::<NodeRules>(&place.sets, &candidate.evidence, content.is_some());
        // The metadata of a K2V value is of no use without its content.
        let is_empty_value = is_lacking && candidate.head.is_none() && content.is_none();
        if verdict == Verdict::Remove || is_empty_value {
            if let Some(version) = candidate.copied_version().filter(|_| !candidate.has(Evidence::Intact)) {
                candidate.subject = version;
                return Ok(Some(candidate));
            }
            removable.push(candidate.own);
            return Ok(None);
        }
        if verdict == Verdict::Wait {
            let mut silent = place.sets.members();
            silent.retain(|owner| !candidate.evidence.contains_key(owner));
            self.report.lock().silent.extend(silent);
            return Ok(None);
        }
        match content.filter(|_| verdict == Verdict::Supply) {
            Some(content) => self.supply(place, &candidate, content).await,
            None => self.report.lock().unidentified += 1,
        }
        self.record_example(self.describe(epoch, &candidate.own)).await;
        Ok(None)
    }

    /// Sends content to the owners that lack it. Their repair would fetch it too, but cannot find a row that has moved.
    /// The row is removed by a later pass, on their evidence.
    async fn supply(&self, place: &Place, candidate: &Candidate, content: Bytes) {
        self.report.lock().needed += 1;
        for (owner, evidence) in &candidate.evidence {
            if let Some(id) = candidate.content(&candidate.subject).filter(|_| *evidence == Evidence::LacksContent) {
                let request = HandoverRequest::Restore(id);
                self.coordinator.call_handover(*owner, place, request, content.clone()).await;
            }
        }
    }

    #[boxed]
    async fn describe<'a>(&'a self, epoch: PartitionEpoch, subject: &'a Subject) -> Option<String> {
        let name_of = async |bucket: Option<BucketId>| bucket_name(self.coordinator, bucket?).await.ok()?;
        let replica = &self.coordinator.replica;
        Some(match subject {
            Subject::Value(key, _) => describe_item(key, name_of(Some(bucket_in(key))).await.as_deref()),
            Subject::Row(stored_key) => {
                let mut key = stored_key.clone();
                if let Ok(Some(fence)) = replica.read(|| replica.shards().fence_of_row(epoch, stored_key)).await {
                    relocate(&mut key, fence.bucket);
                }
                describe(Some(&key), name_of(bucket_of(&key)).await.as_deref())
            }
        })
    }
}
