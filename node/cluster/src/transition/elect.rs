//! Runs the election of the next layout on the node that proposes it.
//!
//! The storage nodes of the newest layout are the *electors*, and they decide by Paxos (`docs/design/layouts.md`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::Boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::layout::{CandidateError, Forced, Knowledge, Layout, check_candidate, electors};
use trellis_spec::quorum::{NodeId, majority};
use trellis_spec::register::{Audience, ConditionalOutcome, Content, Input, Request, RoundRequest, Step};
use trellis_spec::stamp::Stamp;

use crate::coordinator::quorum::recorded::{self, RecordedElection};
use crate::coordinator::quorum::retry::Retries;
use crate::coordinator::{Contention, Coordinator};
use crate::gossip::{LayoutRequest, LayoutResponse};
use crate::layouts::epochs::Fenced;
use crate::layouts::{LayoutSnapshot, LayoutsError};

/// The timeout for the gossip that precedes an election.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for the gossip that precedes a force. It is longer because the knowledge of slow survivors must not be
/// ignored.
const FORCE_EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ElectionResult {
    /// The candidate is the next layout.
    Won,
    /// This other layout was elected.
    Lost(Box<Layout>),
}

/// The reason why an election has no result.
#[derive(Debug, thiserror::Error)]
pub enum ElectError {
    /// The candidate is not a valid successor of the newest layout. It was not proposed.
    #[error("this layout is not a valid successor of the latest layout: {0:?}")]
    Unfit(CandidateError),
    /// Too few electors replied in time. The candidate was not proposed.
    #[error("too few nodes of the latest layout are reachable to elect the next one")]
    NoQuorum,
    /// The candidate may have been elected, or may be elected later. The next election decides it.
    #[error("the outcome of the layout election is unknown: too few nodes responded")]
    Unknown,
    /// A forced layout has excluded this node. The candidate was not proposed.
    #[error("{0}")]
    Fenced(Fenced),
    /// The force would lose more than the layout declares. Nothing was changed.
    #[error("the layout state changed during the operation")]
    Changed,
    /// The node's layouts cannot be read or written.
    #[error(transparent)]
    Layouts(#[from] LayoutsError),
}

type ElectorReply = (u32, NodeId, Option<LayoutResponse>);

/// Proposes `next` for election among the nodes of the newest layout.
pub async fn elect(coordinator: &Coordinator, next: Layout) -> Result<ElectionResult, ElectError> {
    // Learns newer layouts first, instead of by losing the election. The timeout is short because some nodes may be
    // down.
    let _ = coordinator.env.timeout(EXCHANGE_TIMEOUT, coordinator.calls.exchange_with_all()).await;
    let snapshot = coordinator.layouts().now();
    if let Some(fenced) = snapshot.fenced() {
        return Err(ElectError::Fenced(fenced));
    }
    let knowledge = &snapshot.peer.knowledge;
    check_candidate::<NodeRules>(knowledge, &next, |partition| knowledge.view(partition).lo)
        .map_err(ElectError::Unfit)?;
    run_election(coordinator, knowledge, &next).await
}

/// Makes `next` the next layout without the nodes that it declares lost.
///
/// If a majority of the electors survives, they elect it as usual, because they may already be voting on another
/// layout. Otherwise this node adopts it without an election. Gossip spreads it to the other nodes.
pub async fn force(coordinator: &Coordinator, next: &Layout) -> Result<ElectionResult, ElectError> {
    let Some(forced) = &next.forced else {
        return Err(ElectError::Changed);
    };
    let survivors = next.members.iter().map(|member| member.id);
    let survivors = survivors.filter(|node| *node != coordinator.me());
    let exchanges: FuturesUnordered<_> = survivors.map(|node| coordinator.calls.exchange(node)).collect();
    let exchanged = exchanges.for_each(|_| std::future::ready(()));
    let _ = coordinator.env.timeout(FORCE_EXCHANGE_TIMEOUT, exchanged).await;
    let snapshot = check_force(coordinator, next, forced)?;
    let knowledge = &snapshot.peer.knowledge;
    let can_elect = |newest| has_majority_without(knowledge, newest, &forced.lost);
    if knowledge.newest().is_some_and(can_elect) {
        let elected = run_election(coordinator, knowledge, next).await;
        if !matches!(elected, Err(ElectError::NoQuorum)) || can_trust_electors(knowledge, &forced.lost) {
            return elected;
        }
        check_force(coordinator, next, forced)?;
    }
    store_elected(coordinator, next).await?;
    Ok(ElectionResult::Won)
}

/// The current knowledge, if `next` may be forced as its successor and loses no more than it declares.
pub(super) fn check_force(
    coordinator: &Coordinator,
    next: &Layout,
    forced: &Forced,
) -> Result<Arc<LayoutSnapshot>, ElectError> {
    let snapshot = coordinator.layouts().now();
    if let Some(fenced) = snapshot.fenced() {
        return Err(ElectError::Fenced(fenced));
    }
    let knowledge = &snapshot.peer.knowledge;
    check_candidate::<NodeRules>(knowledge, next, |partition| knowledge.view(partition).lo)
        .map_err(ElectError::Unfit)?;
    if !forced.covers(&Forced::assess(knowledge, forced.epoch, forced.lost.clone())) {
        return Err(ElectError::Changed);
    }
    Ok(snapshot)
}

/// Runs the election between `next` and any competing proposals among the nodes of the newest layout.
pub(super) async fn run_election(
    coordinator: &Coordinator,
    knowledge: &Knowledge,
    next: &Layout,
) -> Result<ElectionResult, ElectError> {
    let Some(newest) = knowledge.newest() else {
        return Err(ElectError::NoQuorum);
    };
    let mut candidacy = recorded::candidacy(coordinator.replica.recorder(), newest, next);
    if let Some(elected) = campaign(coordinator, &mut candidacy, newest, next).await? {
        store_elected(coordinator, &elected).await?;
    }
    election_result(coordinator, next)
}

pub(super) async fn store_elected(coordinator: &Coordinator, elected: &Layout) -> Result<(), ElectError> {
    let decided_ms = Some(coordinator.env.clock.wall_us() / 1000);
    coordinator.layouts().learn(std::slice::from_ref(elected), |_| decided_ms)?;
    coordinator.layouts().durable().await?;
    Ok(())
}

/// The result according to the known layout with the candidate's version.
fn election_result(coordinator: &Coordinator, next: &Layout) -> Result<ElectionResult, ElectError> {
    match coordinator.layouts().now().peer.knowledge.layout(next.version) {
        Some(elected) if elected == next => Ok(ElectionResult::Won),
        Some(other) => Ok(ElectionResult::Lost(Box::new(other.clone()))),
        None => Err(ElectError::Unknown),
    }
}

/// Drives the election's state machine. Returns the elected layout, or `None` if it was learned through gossip instead.
async fn campaign(
    coordinator: &Coordinator,
    candidacy: &mut RecordedElection<'_>,
    newest: &Layout,
    next: &Layout,
) -> Result<Option<Layout>, ElectError> {
    let voters = electors::<NodeRules>(newest).members();
    let mut deadline = coordinator.env.clock.sleep(Duration::from_millis(coordinator.limits.request_deadline_ms));
    let straggler_timer =
        || coordinator.env.clock.sleep(Duration::from_millis(coordinator.limits.straggler_timeout_ms) * 2);
    let mut straggler_timeout = straggler_timer();
    let mut calls: FuturesUnordered<Boxed<'_, ElectorReply>> = FuturesUnordered::new();
    let mut retries = Retries::new(coordinator.env.clock.monotonic());
    let mut stamp = coordinator.stamp(Stamp::ZERO);
    let mut step = candidacy.on(Input::Start(stamp));
    let mut failure = ElectError::NoQuorum;
    let outcome = loop {
        match step {
            Step::Done(outcome) => break outcome,
            Step::Ask(round_request) => {
                // From here on, a layout may be elected even if the replies are lost.
                if matches!(round_request.request, Request::Accept(_)) {
                    failure = ElectError::Unknown;
                }
                calls.extend(send_to_electors(coordinator, candidacy, &voters, next, &round_request));
            }
            Step::Again { above } => {
                coordinator.back_off(&mut retries, Contention::Expected).await;
                stamp = coordinator.stamp(above.max(stamp));
                step = candidacy.on(Input::Again(stamp));
                continue;
            }
            Step::Wait => {}
        }
        step = tokio::select! {
            biased;
            Some((round, node, response)) = calls.next() => match response {
                Some(LayoutResponse::Elector(reply)) => candidacy.on(Input::Reply(round, node, reply)),
                Some(LayoutResponse::Gossip(gossip)) => {
                    coordinator.calls.apply_gossip(&gossip);
                    if coordinator.layouts().now().newest() >= next.version {
                        return Ok(None);
                    }
                    Step::Wait
                }
                Some(LayoutResponse::Evidence(_) | LayoutResponse::Nothing | LayoutResponse::Ranges(..)) | None => Step::Wait,
            },
            () = &mut straggler_timeout => {
                straggler_timeout = straggler_timer();
                candidacy.on(Input::StragglerTimeout)
            }
            () = &mut deadline => candidacy.on(Input::Deadline),
        };
    };
    match outcome {
        ConditionalOutcome::Written(accepted) => Ok(live(accepted.content)),
        ConditionalOutcome::Refused(accepted) => Ok(accepted.and_then(|accepted| live(accepted.content))),
        ConditionalOutcome::Unknown => Err(ElectError::Unknown),
        ConditionalOutcome::NoQuorum | ConditionalOutcome::Gated => Err(failure),
    }
}

fn send_to_electors<'a>(
    coordinator: &'a Coordinator,
    candidacy: &mut RecordedElection<'_>,
    voters: &[NodeId],
    next: &Layout,
    round_request: &RoundRequest<Layout>,
) -> Vec<Boxed<'a, ElectorReply>> {
    let is_recipient = |node: &&NodeId| match round_request.audience {
        Audience::All | Audience::Several(_) => true,
        Audience::One(recipient) => recipient == **node,
    };
    let predecessor = coordinator.layouts().now().mark();
    let call = |node: &NodeId| -> Boxed<'a, ElectorReply> {
        let node = *node;
        let round = round_request.round;
        candidacy.record_event(|run| run.record_sent(node, &round_request.request));
        let request = LayoutRequest::Elect(next.version, predecessor, round_request.request.clone());
        Box::pin(async move { (round, node, send_to_elector(coordinator, node, &request).await) })
    };
    voters.iter().filter(is_recipient).map(call).collect()
}

/// Sends a request to an elector. One that does not know the newest layout replies with gossip, and is updated before a
/// retry.
async fn send_to_elector(coordinator: &Coordinator, node: NodeId, request: &LayoutRequest) -> Option<LayoutResponse> {
    let response = coordinator.calls.send_layout_request(node, request).await;
    match &response {
        Some(LayoutResponse::Gossip(gossip)) if gossip.is_behind(&coordinator.layouts().now()) => {
            coordinator.calls.exchange(node).await;
            coordinator.calls.send_layout_request(node, request).await
        }
        Some(
            LayoutResponse::Gossip(_)
            | LayoutResponse::Elector(_)
            | LayoutResponse::Evidence(_)
            | LayoutResponse::Nothing,
        )
        | None => response,
        Some(LayoutResponse::Ranges(..)) => response,
    }
}

/// Whether a majority of a layout's storage nodes remains without `lost`. Nodes that were declared lost earlier do not
/// count.
pub fn has_majority_without(knowledge: &Knowledge, layout: &Layout, lost: &BTreeSet<NodeId>) -> bool {
    let mut electors = electors::<NodeRules>(layout).members();
    electors.retain(|node| !knowledge.lost().contains(node));
    let survivors = electors.iter().filter(|node| !lost.contains(node)).count();
    electors.is_empty() || survivors >= majority(electors.len())
}

/// Whether electors can become trusted without `lost`. After a restart, a node replies only once a majority of every
/// active layout has accepted it ([`PeerTrust`](crate::PeerTrust)), so without those majorities an election may never
/// finish.
pub fn can_trust_electors(knowledge: &Knowledge, lost: &BTreeSet<NodeId>) -> bool {
    let partitions = knowledge.newest().into_iter().flat_map(Layout::partitions);
    let oldest = partitions.map(|partition| knowledge.view(partition).lo).min();
    let mut active = knowledge.since(oldest.unwrap_or_default());
    active.all(|layout| has_majority_without(knowledge, layout, lost))
}

fn live(content: Content<Layout>) -> Option<Layout> {
    match content {
        Content::Value(layout) => Some(layout),
        Content::Tombstone => None,
    }
}
