//! Elections of the next layout, as their candidate's node drives them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::Boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::layout::{Forced, Knowledge, Layout, Unfit, electors, fit};
use trellis_spec::quorum::{NodeId, majority};
use trellis_spec::register::{Ask, Audience, ConditionalOutcome, Content, Input, Request, Step};
use trellis_spec::stamp::Stamp;

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::retry::Tries;
use crate::coordinator::quorum::watched::{self, WatchedElection};
use crate::gossip::{Question, Response};
use crate::layouts::epochs::Fenced;
use crate::layouts::{Known, LayoutsError};

/// How long the exchange before an election may take.
const EXCHANGE_PATIENCE: Duration = Duration::from_secs(1);
/// And that before a force: who is left may be slow, and must not be passed over with what it knows.
const FORCE_PATIENCE: Duration = Duration::from_secs(10);

/// How an election ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Elected {
    /// The candidate is the next layout.
    Won,
    /// Another one is: this.
    Lost(Box<Layout>),
}

/// Why nobody was elected.
#[derive(Debug, thiserror::Error)]
pub enum ElectError {
    /// The candidate may not follow the newest layout. Nothing was asked of anybody.
    #[error("this layout is not a valid successor of the latest layout: {0:?}")]
    Unfit(Unfit),
    /// Too few electors answered in time. Nothing was proposed.
    #[error("too few nodes of the latest layout are reachable to elect the next one")]
    Unreached,
    /// The candidate may be elected, now or later; the next election tells.
    #[error("the outcome of the layout election is unknown: too few nodes responded")]
    Unknown,
    /// This node must not decide anything. Nothing was asked of anybody.
    #[error("{0}")]
    Fenced(Fenced),
    /// The force would cost more than it was said to cost. Nothing was changed.
    #[error("the layout state changed during the operation")]
    Changed,
    /// What is known of layouts cannot be read or written.
    #[error(transparent)]
    Layouts(#[from] LayoutsError),
}

type Heard = (u32, NodeId, Option<Response>);

/// Puts `next` up for election among the nodes of the newest layout.
pub async fn elect(coordinator: &Coordinator, next: Layout) -> Result<Elected, ElectError> {
    // Better to learn now what other nodes know than to find out by losing the election.
    // Those who are gone are not waited for long.
    let _ = coordinator
        .env
        .timeout(EXCHANGE_PATIENCE, coordinator.calls.exchange_with_all())
        .await;
    let known = coordinator.layouts().now();
    if let Some(fenced) = known.fenced() {
        return Err(ElectError::Fenced(fenced));
    }
    let knowledge = &known.peer.knowledge;
    fit::<NodeRules>(knowledge, &next, |partition| knowledge.view(partition).lo).map_err(ElectError::Unfit)?;
    stand(coordinator, knowledge, &next).await
}

/// Makes `next` the layout that follows, without the nodes that it says are lost. Where most electors are left, they
/// decide on it as on any other, for they may be deciding on another one already; where they are not, it follows by
/// decree. Others are told of it.
pub async fn force(coordinator: &Coordinator, next: &Layout) -> Result<Elected, ElectError> {
    let Some(forced) = &next.forced else {
        return Err(ElectError::Changed);
    };
    let left = next.members.iter().map(|member| member.id);
    let left = left.filter(|node| *node != coordinator.me());
    let exchanges: FuturesUnordered<_> = left.map(|node| coordinator.calls.exchange(node)).collect();
    let heard = exchanges.for_each(|_| std::future::ready(()));
    let _ = coordinator.env.timeout(FORCE_PATIENCE, heard).await;
    let known = known_to_force(coordinator, next, forced)?;
    let knowledge = &known.peer.knowledge;
    let can_elect = |newest| has_most(knowledge, newest, &forced.lost);
    if knowledge.newest().is_some_and(can_elect) {
        let elected = stand(coordinator, knowledge, next).await;
        if !matches!(elected, Err(ElectError::Unreached)) || are_welcome(knowledge, &forced.lost) {
            return elected;
        }
        known_to_force(coordinator, next, forced)?;
    }
    take_in_elected(coordinator, next).await?;
    Ok(Elected::Won)
}

/// What is known now, if this layout may be forced after it, at no more than the cost that it names.
fn known_to_force(coordinator: &Coordinator, next: &Layout, forced: &Forced) -> Result<Arc<Known>, ElectError> {
    let known = coordinator.layouts().now();
    if let Some(fenced) = known.fenced() {
        return Err(ElectError::Fenced(fenced));
    }
    let knowledge = &known.peer.knowledge;
    fit::<NodeRules>(knowledge, next, |partition| knowledge.view(partition).lo).map_err(ElectError::Unfit)?;
    if !forced.covers(&Forced::judge(knowledge, forced.epoch, forced.lost.clone())) {
        return Err(ElectError::Changed);
    }
    Ok(known)
}

/// Has the nodes of the newest layout decide between `next` and anything else that is put to them.
async fn stand(coordinator: &Coordinator, knowledge: &Knowledge, next: &Layout) -> Result<Elected, ElectError> {
    let Some(newest) = knowledge.newest() else {
        return Err(ElectError::Unreached);
    };
    let mut candidacy = watched::candidacy(coordinator.replica.recorder(), newest, next);
    if let Some(elected) = campaign(coordinator, &mut candidacy, newest, next).await? {
        take_in_elected(coordinator, &elected).await?;
    }
    election_result(coordinator, next)
}

async fn take_in_elected(coordinator: &Coordinator, elected: &Layout) -> Result<(), ElectError> {
    let decided_ms = Some(coordinator.env.clock.wall_us() / 1000);
    coordinator
        .layouts()
        .learn(std::slice::from_ref(elected), |_| decided_ms)?;
    coordinator.layouts().durable().await?;
    Ok(())
}

/// Who is known to be elected in place of the candidate, or is it?
fn election_result(coordinator: &Coordinator, next: &Layout) -> Result<Elected, ElectError> {
    match coordinator.layouts().now().peer.knowledge.layout(next.version) {
        Some(elected) if elected == next => Ok(Elected::Won),
        Some(other) => Ok(Elected::Lost(Box::new(other.clone()))),
        None => Err(ElectError::Unknown),
    }
}

/// The layout that is elected; nothing if it was heard of in another way.
async fn campaign(
    coordinator: &Coordinator,
    candidacy: &mut WatchedElection<'_>,
    newest: &Layout,
    next: &Layout,
) -> Result<Option<Layout>, ElectError> {
    let voters = electors::<NodeRules>(newest).members();
    let mut deadline = coordinator
        .env
        .clock
        .sleep(Duration::from_millis(coordinator.limits.request_deadline_ms));
    let patience = || {
        coordinator
            .env
            .clock
            .sleep(Duration::from_millis(coordinator.limits.patience_ms) * 2)
    };
    let mut patient = patience();
    let mut calls: FuturesUnordered<Boxed<'_, Heard>> = FuturesUnordered::new();
    let mut tries = Tries::new(coordinator.env.clock.monotonic());
    let mut stamp = coordinator.stamp(Stamp::ZERO);
    let mut step = candidacy.on(Input::Start(stamp));
    let mut in_vain = ElectError::Unreached;
    let outcome = loop {
        match step {
            Step::Done(outcome) => break outcome,
            Step::Ask(ask) => {
                // Somebody else's layout may be elected by this.
                if matches!(ask.request, Request::Accept(_)) {
                    in_vain = ElectError::Unknown;
                }
                calls.extend(ask_electors(coordinator, candidacy, &voters, next, &ask));
            }
            Step::Again { above } => {
                coordinator
                    .pause(&mut tries, crate::coordinator::Contention::Expected)
                    .await;
                stamp = coordinator.stamp(above.max(stamp));
                step = candidacy.on(Input::Again(stamp));
                continue;
            }
            Step::Wait => {}
        }
        step = tokio::select! {
            biased;
            Some((round, node, told)) = calls.next() => match told {
                Some(Response::Elector(reply)) => candidacy.on(Input::Reply(round, node, reply)),
                Some(Response::Gossip(gossip)) => {
                    coordinator.calls.take_in(&gossip);
                    if coordinator.layouts().now().newest() >= next.version {
                        return Ok(None);
                    }
                    Step::Wait
                }
                Some(Response::Evidence(_) | Response::Nothing | Response::Ranges(..)) | None => Step::Wait,
            },
            () = &mut patient => {
                patient = patience();
                candidacy.on(Input::Patience)
            }
            () = &mut deadline => candidacy.on(Input::Deadline),
        };
    };
    match outcome {
        ConditionalOutcome::Written(held) => Ok(live(held.content)),
        ConditionalOutcome::Refused(held) => Ok(held.and_then(|held| live(held.content))),
        ConditionalOutcome::Unknown => Err(ElectError::Unknown),
        ConditionalOutcome::Unreached | ConditionalOutcome::Gated => Err(in_vain),
    }
}

fn ask_electors<'a>(
    coordinator: &'a Coordinator,
    candidacy: &mut WatchedElection<'_>,
    voters: &[NodeId],
    next: &Layout,
    ask: &Ask<Layout>,
) -> Vec<Boxed<'a, Heard>> {
    let asked = |node: &&NodeId| match ask.audience {
        Audience::All => true,
        Audience::One(one) => one == **node,
    };
    let after = coordinator.layouts().now().mark();
    let call = |node: &NodeId| -> Boxed<'a, Heard> {
        let (node, round) = (*node, ask.round);
        candidacy.also(|run| run.sent(node, &ask.request));
        let question = Question::Elect(next.version, after, ask.request.clone());
        Box::pin(async move { (round, node, ask_elector(coordinator, node, &question).await) })
    };
    voters.iter().filter(asked).map(call).collect()
}

/// An elector that does not know the newest layout yet says so with what it knows; it is told, and asked again.
async fn ask_elector(coordinator: &Coordinator, node: NodeId, question: &Question) -> Option<Response> {
    let told = coordinator.calls.ask_about_layouts(node, question).await;
    match &told {
        Some(Response::Gossip(gossip)) if gossip.is_behind(&coordinator.layouts().now()) => {
            coordinator.calls.exchange(node).await;
            coordinator.calls.ask_about_layouts(node, question).await
        }
        Some(Response::Gossip(_) | Response::Elector(_) | Response::Evidence(_) | Response::Nothing) | None => told,
        Some(Response::Ranges(..)) => told,
    }
}

/// Is a majority of the storage nodes of a layout left without `lost`? Those that were lost before do not count.
pub fn has_most(knowledge: &Knowledge, layout: &Layout, lost: &BTreeSet<NodeId>) -> bool {
    let mut electors = electors::<NodeRules>(layout).members();
    electors.retain(|node| !knowledge.lost().contains(node));
    let left = electors.iter().filter(|node| !lost.contains(node)).count();
    electors.is_empty() || left >= majority(electors.len())
}

/// Can electors be trusted without `lost`? One that starts answers nobody before most storage nodes of every active layout
/// have welcomed it ([`Standing`](crate::Standing)): without those it is silent forever, and so may be an election.
pub fn are_welcome(knowledge: &Knowledge, lost: &BTreeSet<NodeId>) -> bool {
    let partitions = knowledge.newest().into_iter().flat_map(Layout::partitions);
    let oldest = partitions.map(|partition| knowledge.view(partition).lo).min();
    let mut active = knowledge.since(oldest.unwrap_or_default());
    active.all(|layout| has_most(knowledge, layout, lost))
}

fn live(content: Content<Layout>) -> Option<Layout> {
    match content {
        Content::Value(layout) => Some(layout),
        Content::Tombstone => None,
    }
}
