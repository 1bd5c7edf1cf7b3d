//! Reads of the current version in a bucket that allows [local reads](trellis_spec::local).
//!
//! One replica serves such a read, without a quorum, if its *report* about the row satisfies the read's mode. A row is
//! *confirmed* once a majority is known to have accepted it. A *legacy* version is an object that was written before
//! versioning was enabled.

use std::time::Duration;

use trellis_cluster::{LocalRow, Replicas, Target, version_of};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::encryption::CustomerKey;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{ObjectInfo, ObjectKey};
use trellis_s3api::reads::{Guarantee, Observed, SessionToken};
use trellis_s3api::settings::Settings;
use trellis_spec::local::{self, Connectivity, Mode, Policy, Token};
use trellis_spec::register::{Content, Fetch};
use trellis_spec::row::{Address, Body};
use trellis_spec::version::RowId;

use super::locate::{FoundVersion, ObjectRef};
use super::{Objects, OpenObject, PartList, live_object};
use crate::common::index::BucketIndex;
use crate::common::session::{client_token, row_token};

/// One read, and the settings that apply to it.
#[derive(Clone, Copy)]
struct ModalRead<'a> {
    object_ref: ObjectRef<'a>,
    fetch: Fetch,
    guarantee: Guarantee,
    settings: &'a Settings,
    /// In a versioned bucket, the row with a copy of the key's current version. Otherwise, the object's row.
    target: &'a Target,
}

impl ModalRead<'_> {
    /// The bucket's settings for local reads, if it allows them.
    fn policy(self) -> Option<Policy> {
        let consistency = self.settings.consistency();
        consistency.allows_local_reads().then(|| Policy {
            max_stale_ms: u64::from(consistency.max_stale_s) * 1000,
            offline_limit_ms: (consistency.offline_s > 0).then(|| consistency.offline_limit_ms()),
            is_permanent: (self.settings.content_addressing()).is_some_and(|addressing| !addressing.allow_delete),
        })
    }

    /// The modes in which a single replica may serve the read: the first for `target`, and the second for a legacy
    /// version, which has its own row and therefore its own session tokens.
    fn modes(self, connectivity: Connectivity) -> Option<(Mode, Mode)> {
        let policy = self.policy()?;
        let mode = |guarantee| policy.mode::<NodeRules>(guarantee, connectivity);
        let guarantee = match self.guarantee {
            Guarantee::Linearizable => local::Guarantee::Linearizable,
            Guarantee::Bounded => local::Guarantee::Bounded,
            Guarantee::ContentAddressed => {
                (self.settings.content_addressing()).map(|_| local::Guarantee::ContentAddressed)?
            }
            Guarantee::Session(token) => {
                let session = |row: &Address| mode(local::Guarantee::Session(row_token(row, token)));
                return session(&self.target.address).zip(session(&self.reported_row(true)));
            }
        };
        mode(guarantee).map(|mode| (mode, mode))
    }

    /// The row that a report is about.
    fn reported_row(self, is_legacy: bool) -> Address {
        if is_legacy {
            BucketIndex::of(self.object_ref.bucket).object(self.object_ref.key).address
        } else {
            self.target.address.clone()
        }
    }

    fn to_observed(self, LocalRow { report, is_legacy }: LocalRow) -> Observed<FoundVersion> {
        let token = client_token(&self.reported_row(is_legacy), report.token::<NodeRules>());
        let result = match report.agrees {
            Some(_) => {
                let version = report.accepted.and_then(|row| match row.content {
                    Content::Value(row) => version_of(row),
                    Content::Tombstone => None,
                });
                FoundVersion::of_version(self.object_ref, version)
            }
            None => FoundVersion::of_object(self.object_ref, report.accepted.and_then(live_object)),
        };
        Observed { result, token, staleness: Some(Duration::from_millis(report.staleness_ms.unwrap_or(u64::MAX))) }
    }
}

impl Objects {
    /// Opens the current version.
    #[boxed]
    pub(crate) async fn open_with<'a>(
        &'a self,
        bucket: &'a BucketInfo,
        key: &'a ObjectKey,
        guarantee: Guarantee,
        parts: PartList,
    ) -> Observed<OpenObject> {
        self.coordinator.record_client_operation();
        let object_ref = ObjectRef::current(bucket, key);
        let observed = self.observe(object_ref, Fetch::Full, guarantee).await;
        let open = async { self.open_located(object_ref, observed.result?, parts).await };
        Observed { result: open.await, token: observed.token, staleness: observed.staleness }
    }

    /// The current version without its data.
    #[boxed]
    pub(crate) async fn head_with<'a>(
        &'a self,
        object_ref: ObjectRef<'a>,
        customer: Option<&'a CustomerKey>,
        guarantee: Guarantee,
        parts: PartList,
    ) -> Observed<ObjectInfo> {
        let observed = self.observe(object_ref, Fetch::Metadata, guarantee).await;
        let info = async { self.describe_with_key(object_ref, observed.result?, customer, parts).await };
        Observed { result: info.await, token: observed.token, staleness: observed.staleness }
    }

    async fn observe(&self, object_ref: ObjectRef<'_>, fetch: Fetch, guarantee: Guarantee) -> Observed<FoundVersion> {
        let index = BucketIndex::of(object_ref.bucket);
        let buckets = &self.buckets;
        let bucket =
            async { Ok((buckets.settings_of(object_ref.bucket).await?, buckets.versioning(object_ref.bucket).await?)) };
        let (settings, target) = match bucket.await {
            Ok((settings, Some(_))) => (settings, Target::of(index.versioned(object_ref.key).row(RowId::Current))),
            Ok((settings, None)) => (settings, index.object(object_ref.key)),
            Err(error) => return Observed::linearizable(Err(error)),
        };
        let read = ModalRead { object_ref, fetch, guarantee, settings: &settings, target: &target };
        let local = self.read_local(read, Connectivity::Online).await;
        if let Some(local) = local.filter(|local| !self.may_have_lost_blocks(read, local)) {
            return local;
        }
        let has_no_quorum =
            |observed: &Observed<FoundVersion>| matches!(observed.result, Err(StoreError::Unavailable(_)));
        let quorum = self.read_quorum(read);
        let offline = self.read_local(read, Connectivity::Offline);
        Box::pin(self.coordinator.or_offline(&target.address, quorum, has_no_quorum, offline)).await
    }

    async fn read_local(&self, read: ModalRead<'_>, connectivity: Connectivity) -> Option<Observed<FoundVersion>> {
        let modes = read.modes(connectivity)?;
        let replicas = match connectivity {
            Connectivity::Online => Replicas::Nearest,
            Connectivity::Offline => Replicas::Connected,
        };
        let row = self.coordinator.read_local(read.target, read.fetch, modes, replicas);
        Some(read.to_observed(row.await?))
    }

    /// Whether the object may have been replaced so long ago that a node with a full disk has collected its blocks.
    fn may_have_lost_blocks(&self, read: ModalRead<'_>, local: &Observed<FoundVersion>) -> bool {
        let periods = self.coordinator.limits.grace_periods();
        let is_too_stale = |staleness: Duration| !periods.covers_staleness::<NodeRules>(staleness.as_millis() as u64);
        let has_blocks = |version: &FoundVersion| !matches!(version.object.body, Body::Inline(_));
        local.staleness.is_some_and(is_too_stale)
            && local.result.as_ref().is_ok_and(has_blocks)
            && read.policy().is_none_or(|policy| !policy.is_permanent)
    }

    /// Reads linearizably, and confirms the row so that the next read can be local.
    async fn read_quorum(&self, read: ModalRead<'_>) -> Observed<FoundVersion> {
        let mut chosen_row = None;
        let result = self.locate_chosen(read.object_ref, read.fetch, &mut chosen_row).await;
        let token = chosen_row.map_or(SessionToken::Quorum, |(row, ballot)| {
            self.coordinator.confirm(&row, ballot, Replicas::Nearest);
            client_token(&row, Token::Ballot(ballot))
        });
        Observed { result, token, staleness: None }
    }
}
