//! Reads the *control rows*, which authorise a request: bucket names, buckets, access keys and encryption keys.
//!
//! They are read from a quorum. If no quorum is reachable, and the request is a [candidate](offline) for an offline
//! read in a bucket that allows such reads, they are read from any reachable replica instead.

use trellis_cluster::{ClusterError, Coordinator, Found, Replicas, Target};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketName;
use trellis_s3api::error::StoreError;
use trellis_s3api::reads::offline::{self, Candidate};
use trellis_spec::local::{Mode, Report};
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, BucketState, Row};

use super::name_row;
use super::row::BucketRow;
use crate::common::sources;
use crate::read_failed;

/// Reads a control row for the current request.
#[boxed]
pub(crate) async fn read_control(
    coordinator: &Coordinator,
    address: Address,
    fetch: Fetch,
) -> Result<Found, StoreError> {
    let target = Target::of(address);
    let read_locally = async |limit_ms| {
        let Report { accepted, gate, .. } = read_offline(coordinator, &target, fetch, limit_ms).await?;
        Some(Ok(Found { accepted, gate }))
    };
    let found = match (offline::limit_ms(), offline::candidate()) {
        (Some(limit_ms), _) => read_locally(limit_ms).await.unwrap_or(Err(ClusterError::NoQuorum)),
        (None, None) => coordinator.read_row(&target, fetch).await,
        (None, Some(candidate)) => {
            let offline = async {
                let limit_ms = offline_limit_ms(coordinator, &candidate).await?;
                let found = read_locally(limit_ms).await?;
                offline::enter(limit_ms);
                Some(found)
            };
            let has_no_quorum = |found: &Result<Found, ClusterError>| {
                matches!(found, Err(ClusterError::NoQuorum | ClusterError::Corrupt))
            };
            let quorum_read = coordinator.read_row(&target, fetch);
            coordinator.or_offline(&target.address, quorum_read, has_no_quorum, offline).await
        }
    };
    let found = found.map_err(read_failed)?;
    sources::record(target.address, &found);
    Ok(found)
}

/// Whether an anonymous read in this bucket would get its control rows without a quorum.
pub(super) async fn is_readable_offline(coordinator: &Coordinator, name: BucketName) -> bool {
    let target = Target::of(Address::name(name.as_str()));
    let names = vec![name];
    let is_signed = false;
    match offline_limit_ms(coordinator, &Candidate { names, is_signed }).await {
        Some(limit_ms) => read_offline(coordinator, &target, Fetch::Metadata, limit_ms).await.is_some(),
        None => false,
    }
}

/// The staleness that the request's bucket tolerates in an offline read, according to a reachable replica. Returns
/// `None` if the request needs a quorum.
async fn offline_limit_ms(coordinator: &Coordinator, candidate: &Candidate) -> Option<u64> {
    for name in &candidate.names {
        let target = Target::of(Address::name(name.as_str()));
        let report = read_offline(coordinator, &target, Fetch::Metadata, u64::MAX).await?;
        let Some(id) = live_row(&report).and_then(name_row) else {
            continue;
        };
        let report = read_offline(coordinator, &Target::of(Address::bucket(id)), Fetch::Full, u64::MAX).await?;
        let row = BucketRow::read(live_row(&report)?)?;
        let consistency = row.settings.consistency();
        let is_allowed = row.bucket.state == BucketState::Active
            && consistency.allows_local_reads()
            && (consistency.offline_signed || !candidate.is_signed);
        return is_allowed.then(|| consistency.offline_limit_ms());
    }
    None
}

async fn read_offline(coordinator: &Coordinator, target: &Target, fetch: Fetch, limit_ms: u64) -> Option<Report<Row>> {
    let mode = Mode::Offline { max_stale_ms: limit_ms };
    let row = coordinator.read_local(target, fetch, (mode, mode), Replicas::Connected).await?;
    Some(row.report)
}

fn live_row(report: &Report<Row>) -> Option<&Row> {
    report.accepted.as_ref()?.content.live()
}
