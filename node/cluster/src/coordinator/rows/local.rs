//! The coordinator's side of [local reads](trellis_spec::local): requests for a single replica's *report* of a row,
//! *confirmations* that a majority has accepted a value, and the detection of a lost quorum.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::local::{Connectivity, Mode, Report, Request, Response};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, Row};
use trellis_spec::stamp::Stamp;

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::poll::Replies;
use crate::coordinator::routing::place::{Place, Target};

/// How long a request waits for a connection to a replica that has not failed before, until it counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a request that waits for a quorum checks the connections.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a replica may take to respond if there is no quorum to fall back to.
const LAST_RESORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The replicas that a message about a local read is sent to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replicas {
    /// The one with the lowest latency.
    Nearest,
    /// All that are connected.
    Connected,
}

/// A report from one replica.
#[derive(Debug)]
pub struct LocalRow {
    pub report: Report<Row>,
    /// Whether it is about the null version of a key that has no current row.
    pub is_legacy: bool,
}

impl Coordinator {
    /// Reads a row from a single replica. Returns `None` unless a report meets the mode's guarantee. `legacy_mode`
    /// applies instead to the null version of a key that has no current row.
    pub async fn read_local(
        &self,
        target: &Target,
        fetch: Fetch,
        (mode, legacy_mode): (Mode, Mode),
        replicas: Replicas,
    ) -> Option<LocalRow> {
        let is_usable = |row: &LocalRow| {
            let mode = if row.is_legacy { legacy_mode } else { mode };
            mode.accepts::<Row, NodeRules>(&row.report)
        };
        self.first_report(target, fetch, mode.max_stale_ms(), replicas, &is_usable).await
    }

    /// Reads a row that is written only once, from the nearest replica if that has it. Every copy has the same value.
    pub async fn read_immutable(&self, target: &Target) -> Option<Row> {
        let is_live = |row: &LocalRow| (row.report.accepted.as_ref()).is_some_and(|row| row.content.live().is_some());
        let row = self.first_report(target, Fetch::Full, u64::MAX, Replicas::Nearest, &is_live);
        row.await?.report.accepted?.content.live().cloned()
    }

    #[boxed]
    async fn first_report<'a>(
        &'a self,
        target: &'a Target,
        fetch: Fetch,
        max_stale_ms: u64,
        replicas: Replicas,
        is_usable: &'a (dyn Fn(&LocalRow) -> bool + Sync),
    ) -> Option<LocalRow> {
        let place = self.place_at(&target.address);
        let nodes = self.local_replicas(&place, replicas);
        let timeout = match replicas {
            Replicas::Nearest => {
                let round_trip = self.round_trip_to(*nodes.first()?).unwrap_or_default();
                Duration::from_millis(self.limits.straggler_timeout_ms).max(round_trip * 2)
            }
            Replicas::Connected => LAST_RESORT_TIMEOUT,
        };
        let call = Call::Local(Request::Read {
            key: target.address.key.clone(),
            gate: target.gate.clone(),
            fetch,
            max_stale_ms,
        });
        let usable_report_in = |reply| {
            let CallReply::Local(Response::Report { report, is_legacy }) = reply else {
                return None;
            };
            Some(LocalRow { report, is_legacy }).filter(is_usable)
        };
        let requests = nodes.into_iter().map(|node| (node, call.clone()));
        let is_enough = |replies: &Replies<LocalRow>| !replies.is_empty();
        let replies = self.poll(&place, Lane::Control, requests, timeout, usable_report_in, is_enough).await;
        replies.into_values().next()
    }

    /// Notifies replicas that a majority has accepted this ballot, without waiting. A lost confirmation costs one
    /// quorum read.
    pub fn confirm(&self, address: &Address, ballot: Stamp, replicas: Replicas) {
        let place = self.place_at(address);
        let confirm = |node| {
            let key = address.key.clone();
            self.call_member(&place, node, Lane::Control, Call::Local(Request::Confirm { key, ballot }))
        };
        let calls = join_all(self.local_replicas(&place, replicas).into_iter().map(confirm));
        let env = self.env.clone();
        let timeout = Duration::from_millis(self.limits.linger_ms);
        let task = async move { drop(env.timeout(timeout, calls).await) };
        self.env.spawner.spawn("confirm", Box::pin(task));
    }

    /// The replicas that can serve local reads, nearest first. There are none while a shard move requires quorums of
    /// both shards.
    fn local_replicas(&self, place: &Place, replicas: Replicas) -> Vec<NodeId> {
        let mut nodes = self.nearest_first(place.sets.members());
        nodes.retain(|node| !place.is_joint() && self.is_connected(*node));
        if replicas == Replicas::Nearest {
            nodes.truncate(1);
        }
        nodes
    }

    /// Runs `quorum`, an operation on this row, and tries `offline` if no quorum can be reached. That is usually known
    /// from the connections, long before the operation's deadline.
    pub async fn or_offline<T>(
        &self,
        address: &Address,
        quorum: impl Future<Output = T>,
        is_no_quorum: impl Fn(&T) -> bool,
        offline: impl Future<Output = Option<T>>,
    ) -> T {
        let mut quorum = pin!(quorum);
        let result = tokio::select! {
            biased;
            result = &mut quorum => Some(result),
            () = self.until_quorum_lost(address) => None,
        };
        match result {
            Some(result) if !is_no_quorum(&result) => result,
            result => match (offline.await, result) {
                (Some(result), _) | (None, Some(result)) => result,
                (None, None) => quorum.await,
            },
        }
    }

    /// Returns when too few replicas of the row are connected. Idle nodes of a large cluster connect only on demand.
    async fn until_quorum_lost(&self, address: &Address) {
        let started = self.env.clock.monotonic();
        loop {
            let place = self.place_at(address);
            let unreachable = self.replica.unreachable(|_| true);
            let has_waited = self.env.clock.monotonic().saturating_sub(started) >= CONNECT_TIMEOUT;
            let is_unreachable = |member| {
                let node = place.node_of(member);
                !self.is_connected(node) && (has_waited || unreachable.contains(&node))
            };
            if Connectivity::of::<NodeRules>(&place.sets, is_unreachable) == Connectivity::Offline {
                return;
            }
            self.env.clock.sleep(CHECK_INTERVAL).await;
        }
    }
}
