//! The worker that runs the schedules. Reading the destinations, writing the file and each delivery proceed independently
//! of its rounds, because any of them can hang. While nodes are offline, a round first tests the route to each destination.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, join3};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use trellis_env::{CollectTree, Env, boxed, secret_file};
use trellis_link::fanout;
use trellis_locks::Mutex;

use super::bulletin::{self, Bulletin, board};
use super::destinations::{self, Destination};
use super::message::DestinationKind;
use super::migrations::Migrations;
use super::schedule::{Ledger, Notice, Round, Schedule, Update};
use crate::api::to_json;
use crate::context::AdminContext;
use crate::status::peers::links::node_id;
use crate::status::redundancy::survey::Survey;
use crate::status::{NodeRole, NodeStatus};
use crate::{Problem, ProblemCode};

/// The node's copy of the destinations and ledgers, with which it can send after a restart without a quorum.
const FILE: &str = "notifications.json";
const ROUNDS_PER_DELAY: u32 = 5;
const ROUND_INTERVAL: Duration = Duration::from_secs(60);
/// The interval of rounds in the largest clusters, and without destinations.
const ROUND_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// The time that a round may take before the node's bulletin expires.
const ROUND_DURATION_MAX: Duration = Duration::from_secs(60);
/// The delay before the destinations are read after a start or a failure.
const READ_DELAY: Duration = Duration::from_secs(10);

struct Worker {
    context: AdminContext,
    env: Env,
    state: Mutex<State>,
    destinations_changed: Notify,
    published: Notify,
}

#[derive(Default)]
struct State {
    /// By the ID of the destination.
    schedules: BTreeMap<String, (Destination, Schedule)>,
    problems: Vec<Notice>,
    migrations: Migrations,
    /// The IDs of the destinations from which this node was cut off in the last round.
    cut_off: BTreeSet<String>,
    has_quorum: bool,
    bulletin_expires: Duration,
}

/// The result of a test of the route to a destination.
struct RouteTest {
    has_failed: bool,
    duration: Duration,
}

/// An item of the file.
#[derive(PartialEq, Serialize, Deserialize)]
struct Saved {
    destination: Destination,
    ledger: Ledger,
}

/// Sends notifications until the node stops.
#[boxed]
pub async fn run(context: AdminContext) {
    let file = context.data_dir().join(FILE);
    // A missing or corrupt file is restored from the cluster.
    let json = spawn_blocking(move || std::fs::read(file).unwrap_or_default()).await;
    let saved: Vec<Saved> = serde_json::from_slice(&json.unwrap_or_default()).unwrap_or_default();
    let mut state = State::default();
    for item in &saved {
        state.schedule_of(&item.destination).shared.ledger = item.ledger.clone();
    }
    let worker = Arc::new(Worker {
        env: context.coordinator().env.clone(),
        context,
        state: Mutex::new(state),
        destinations_changed: Notify::new(),
        published: Notify::new(),
    });
    join3(worker.run_rounds(), worker.follow_destinations(), worker.persist(saved)).await;
}

impl Worker {
    async fn run_rounds(self: &Arc<Self>) {
        loop {
            let has_destinations = !self.state.lock().schedules.is_empty();
            if has_destinations {
                self.round().await;
            }
            let _ = self.env.timeout(self.interval(), self.destinations_changed.notified()).await;
        }
    }

    /// The interval of rounds. It is longer in a large cluster, because a round queries all nodes.
    fn interval(&self) -> Duration {
        let factor = fanout::rotation_rounds(self.context.layouts().peer_count());
        let state = self.state.lock();
        let delays = state.schedules.values().map(|(destination, _)| destination.delay());
        let intervals = delays.map(|delay| ROUND_INTERVAL.min(delay / ROUNDS_PER_DELAY) * factor);
        intervals.fold(ROUND_INTERVAL_MAX, Duration::min)
    }

    async fn round(self: &Arc<Self>) {
        // The test comes first, so that the problems are never older than the route that delivers them.
        let routes = self.test_routes().await;
        let problems = self.context.evaluate().await.problems;
        let survey = self.context.survey_within(Duration::ZERO).await;
        let me = self.context.name().to_string();
        let nodes = self.context.nodes();
        if nodes.iter().any(|node| node.id == me && node.role == NodeRole::None) {
            return;
        }
        let mut peers = bulletin::collect(&self.context, false).await;
        peers.remove(&me);
        let expires = self.env.clock.monotonic() + self.interval() + ROUND_DURATION_MAX;
        let mut state = self.state.lock();
        state.bulletin_expires = expires;
        state.problems = problems.into_iter().map(|problem| self.notice(problem)).collect();
        let mut round = Round {
            me: me.clone(),
            uptime: self.context.uptime(),
            wall_ms: self.context.now_ms(),
            problems: BTreeMap::new(),
            offline: offline_members(&nodes),
            has_quorum: state.has_quorum,
            is_cut_off: false,
            route_wait: Duration::ZERO,
            migrations: survey.map_or_else(BTreeMap::new, |survey| state.observe_migrations(&survey, &nodes)),
        };
        round.add(&me, &state.problems);
        for (node, bulletin) in &peers {
            round.add(node, &bulletin.problems);
        }
        for (id, (destination, schedule)) in &mut state.schedules {
            let mut round = round.clone();
            if let Some(route) = routes.get(id) {
                round.is_cut_off = route.has_failed;
                round.route_wait = route.duration;
            }
            // A message about the failure of this destination would be false when it arrives.
            let own_failure = notice_id(ProblemCode::NotificationFailing, "", &destination.name);
            round.problems.remove(&own_failure);
            let shared = peers.iter().filter_map(|(node, bulletin)| Some((node.as_str(), bulletin.schedules.get(id)?)));
            schedule.begin(&round, destination.delay(), &shared.collect::<Vec<_>>());
            let due = if destination.kind == DestinationKind::Heartbeat {
                schedule.heartbeat(&round)
            } else {
                schedule.message(&round, destination.delay())
            };
            if let Some(update) = due {
                let delivery = self.clone().deliver(destination.clone(), round, update);
                self.env.spawner.spawn("notify", Box::pin(delivery));
            }
        }
        self.publish(&state);
    }

    /// Tests the route to each destination if nodes are offline. The results are by the ID of the destination.
    async fn test_routes(&self) -> BTreeMap<String, RouteTest> {
        let mut destinations = Vec::new();
        if !offline_members(&self.context.nodes()).is_empty() {
            let state = self.state.lock();
            destinations.extend(state.schedules.values().map(|(destination, _)| destination.clone()));
        }
        // A heartbeat has no content that could be outdated.
        destinations.retain(|destination| destination.kind != DestinationKind::Heartbeat);
        let tests = destinations.iter().map(|destination| self.test_route(destination));
        let results = join_all(tests).await;
        let mut state = self.state.lock();
        let previous = std::mem::take(&mut state.cut_off);
        let mut routes = BTreeMap::new();
        for (Destination { id, name, .. }, route) in destinations.into_iter().zip(results) {
            if route.has_failed {
                if !previous.contains(&id) {
                    tracing::warn!(destination = %name, "notifications paused: no route to the destination");
                }
                state.cut_off.insert(id.clone());
            }
            routes.insert(id, route);
        }
        routes
    }

    async fn test_route(&self, destination: &Destination) -> RouteTest {
        let started = self.env.clock.monotonic();
        let has_failed = destination.is_unroutable(&self.context).await;
        let duration = self.env.clock.monotonic().saturating_sub(started);
        RouteTest { has_failed, duration }
    }

    fn notice(&self, problem: Problem) -> Notice {
        let node = problem.node.as_deref().unwrap_or_default();
        // Another node may send the message, in which "this node" would be misleading.
        let summary = if problem.code.is_local() {
            format!("on node {}: {}", destinations::own_label(&self.context), problem.summary)
        } else {
            problem.summary
        };
        Notice {
            id: notice_id(problem.code, node, &problem.subject.unwrap_or_default()),
            code: problem.code.name().to_owned(),
            severity: problem.severity.name().to_owned(),
            node: problem.node,
            summary,
            action: Some(problem.action),
        }
    }

    async fn deliver(self: Arc<Self>, destination: Destination, round: Round, update: Update) {
        let name = &destination.name;
        let result = destination.send(&self.context, &update).await;
        match &result {
            Ok(()) if destination.kind == DestinationKind::Heartbeat => {}
            Ok(()) => tracing::info!(destination = %name, "notification delivered"),
            Err(error) => tracing::warn!(destination = %name, %error, "notification failed"),
        }
        let mut state = self.state.lock();
        if let Some((_, schedule)) = state.schedules.get_mut(&destination.id) {
            schedule.finish(&round, update, result);
        }
        self.publish(&state);
    }

    fn publish(&self, state: &State) {
        let schedules = state.schedules.iter();
        let bulletin = Bulletin {
            problems: state.problems.clone(),
            schedules: schedules.map(|(id, (_, schedule))| (id.clone(), schedule.shared.clone())).collect_tree(),
        };
        board(&self.context).publish(to_json(&bulletin), state.bulletin_expires);
        self.published.notify_one();
    }

    /// Reads the destinations after each change, and regularly in case this node has missed one.
    async fn follow_destinations(&self) {
        loop {
            let has_quorum = self.state.lock().has_quorum;
            let wait = if has_quorum { self.interval() } else { self.interval().min(READ_DELAY) };
            let _ = self.env.timeout(wait, board(&self.context).reload.notified()).await;
            let result = destinations::read(&self.context).await;
            self.state.lock().has_quorum = result.is_ok();
            if let Ok(current) = result {
                self.set_destinations(&current);
            }
        }
    }

    fn set_destinations(&self, current: &[Destination]) {
        let mut state = self.state.lock();
        let has_new = current.iter().any(|destination| !state.schedules.contains_key(&destination.id));
        if has_new || current.len() != state.schedules.len() {
            state.schedules.retain(|_, (destination, _)| current.contains(destination));
            for destination in current {
                state.schedule_of(destination);
            }
            self.publish(&state);
            self.destinations_changed.notify_one();
        }
    }

    /// Writes the file when its content changes. A failed write is retried after each round.
    async fn persist(&self, mut saved: Vec<Saved>) {
        let mut is_failing = false;
        loop {
            self.published.notified().await;
            let current = self.state.lock().saved();
            if current == saved {
                continue;
            }
            let file = self.context.data_dir().join(FILE);
            let json = to_json(&current);
            match spawn_blocking(move || secret_file::write(&file, &json)).await {
                Ok(Ok(())) => (saved, is_failing) = (current, false),
                Ok(Err(error)) if !is_failing => {
                    is_failing = true;
                    tracing::warn!(%error, "cannot persist the state of notifications");
                }
                Ok(Err(_)) | Err(_) => {}
            }
        }
    }
}

/// The ID of a problem. `node` and `subject` are empty if it has none.
fn notice_id(code: ProblemCode, node: &str, subject: &str) -> String {
    format!("{}/{node:.16}/{subject}", code.name())
}

/// The IDs of the unreachable nodes of the layout.
fn offline_members(nodes: &[NodeStatus]) -> BTreeSet<String> {
    let is_member = |node: &&NodeStatus| matches!(node.role, NodeRole::Storage | NodeRole::Gateway);
    let offline = nodes.iter().filter(is_member).filter(|node| !node.is_connected());
    offline.map(|node| node.id.clone()).collect_tree()
}

impl State {
    /// The value of [`Round::migrations`]. It omits the problems with a subject, which report that a migration is blocked.
    fn observe_migrations(&mut self, survey: &Survey, nodes: &[NodeStatus]) -> BTreeMap<String, bool> {
        let observe = |node: &NodeStatus| {
            let id = node_id(node)?;
            let report = survey.redundancy.nodes.get(&id)?;
            let makes_progress = self.migrations.observe(id, report, survey.started);
            Some((notice_id(ProblemCode::Migrating, &node.id, ""), makes_progress))
        };
        nodes.iter().filter_map(observe).collect_tree()
    }

    /// The schedule of a destination, which is added if it is new.
    fn schedule_of(&mut self, destination: &Destination) -> &mut Schedule {
        let entry = self.schedules.entry(destination.id.clone());
        &mut entry.or_insert_with(|| (destination.clone(), Schedule::default())).1
    }

    fn saved(&self) -> Vec<Saved> {
        let save = |(destination, schedule): &(Destination, Schedule)| Saved {
            destination: destination.clone(),
            ledger: schedule.shared.ledger.clone(),
        };
        self.schedules.values().map(save).collect()
    }
}
