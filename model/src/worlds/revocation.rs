//! Concurrent rotations of the cluster secret, while one node, `T`, is in the hands of a thief.
//!
//! A node changes its secrets in one durable step, and a run has no durable state. A crash is therefore a run that takes
//! no further step, and every state is also the state after a crash of all nodes. The decisions are linearizable
//! registers, as claims C4 and C6 allow. A request can be lost, and a run can stop waiting for replies at any time.
//!
//! The thief follows the protocol, but can start a rotation, and can present any key of its own with any secret that it
//! has seen. It may also have forged a decision. See `docs/design/secret-rotation.md`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::{Flaw, Sound};
use trellis_spec::quorum::majority;
use trellis_spec::secret::{
    Admission, Disclosure, History, Membership, NodeKey, Rotation, RotationStep, Secret, SecretId, Secrets,
};

use super::rules::{MutantRules, select_rules};
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};

const THIEF: u8 = b'T';
/// The key of a node that the thief creates.
const NEW_KEY: NodeKey = [b'N'; 32];
/// The secret with which all nodes start. Run `n` proposes the secret `n + 1`.
const FIRST_SECRET: Secret = Secret([0; 32]);
const FORGED_DECISION: SecretId = SecretId([0; 32]);
const REGISTER: Party = Party::Node('R');

/// Storage nodes, and the rotations that their operators start.
#[derive(Clone, Debug)]
pub struct RevocationWorld {
    /// The letter of each node.
    nodes: Vec<u8>,
    /// The coordinator of each run, and whether the run revokes the thief.
    runs: Vec<(usize, bool)>,
    has_forged_decision: bool,
    missing_guard: Option<Flaw>,
}

/// The progress of one run.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Run {
    NotStarted,
    /// The replies of the current step are included. Any reply to a proposal confirms that it is stored.
    Running(Box<Rotation>, BTreeMap<NodeKey, Disclosure>),
    Done,
    Failed,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    nodes: Vec<Secrets>,
    /// For each node, the secrets under which its stored data may be encrypted.
    encrypted_under: Vec<BTreeSet<Secret>>,
    decisions: BTreeMap<u32, SecretId>,
    runs: Vec<Run>,
}

/// One step. Numbers are the indices of runs and nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// A run starts, or finishes its current step.
    Step(usize),
    /// The current request of a run reaches a node, and the reply returns.
    Request(usize, usize),
    /// The first node sends its history to the second in a handshake.
    Handshake(usize, usize),
    /// An outsider without any secret sends a history of its own to a node.
    ForgedHistory(usize),
}

impl RevocationWorld {
    /// `ABT:aB` is three nodes. `A` revokes the thief, because its letter is in lower case, and `B` only rotates the
    /// secret. With `!`, the first decision is forged.
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let (nodes, runs) = script.split_once(':').expect("a script lists nodes and runs");
        let run = |letter: char| Some((nodes.find(letter.to_ascii_uppercase())?, letter.is_lowercase()));
        RevocationWorld {
            nodes: nodes.bytes().collect(),
            runs: runs.chars().filter_map(run).collect(),
            has_forged_decision: runs.contains('!'),
            missing_guard,
        }
    }

    fn key(&self, node: usize) -> NodeKey {
        [self.nodes[node]; 32]
    }

    fn keys(&self) -> BTreeSet<NodeKey> {
        self.nodes.iter().map(|letter| [*letter; 32]).collect()
    }

    fn honest_nodes(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node] != THIEF)
    }

    /// The verdict of `node` on the hello of `peer`.
    fn admission(&self, state: &State, node: usize, peer: usize) -> Admission {
        let theirs = state.nodes[peer].history();
        let history = state.nodes[node].history();
        history.admit::<MutantRules>(&self.key(peer), Some(theirs.current()), theirs.is_rotated())
    }

    fn are_connected(&self, state: &State, first: usize, second: usize) -> bool {
        let serves = |node, peer| self.admission(state, node, peer) == Admission::Serve;
        first == second || serves(first, second) && serves(second, first)
    }

    fn step(&self, state: &mut State, index: usize) {
        let (coordinator, revokes) = self.runs[index];
        let (mut rotation, replies) = match state.runs[index].clone() {
            Run::NotStarted => {
                let membership =
                    Membership { members: self.keys(), revoked: revokes.then_some([THIEF; 32]).into_iter().collect() };
                let history = state.nodes[coordinator].history().clone();
                let rotation = Rotation::new(history, membership, secret_of_run(index));
                state.runs[index] = Run::Running(Box::new(rotation), BTreeMap::new());
                return;
            }
            Run::Running(rotation, replies) => (rotation, replies),
            Run::Done | Run::Failed => return,
        };
        let decision = state.decisions.get(&rotation.generation()).copied();
        match rotation.step().clone() {
            RotationStep::ReadDecision => rotation.on_decision::<MutantRules>(decision),
            RotationStep::Fetch(_) => {
                rotation.on_disclosures::<MutantRules>(&replies, state.nodes[coordinator].history());
            }
            RotationStep::Distribute(_) => {
                rotation.on_stored::<MutantRules>(&replies.into_keys().collect(), &self.keys());
            }
            RotationStep::Decide { proposal, expected } => {
                if decision == expected {
                    state.decisions.insert(rotation.generation(), proposal.current().id());
                }
                rotation.on_decided::<MutantRules>(decision == expected);
            }
            RotationStep::Switch(history) => {
                switch(state, coordinator, history);
                rotation.on_switched::<MutantRules>(state.nodes[coordinator].history());
            }
            RotationStep::Done | RotationStep::Failed(_) => {}
        }
        state.runs[index] = if *rotation.step() == RotationStep::Done {
            Run::Done
        } else if matches!(rotation.step(), RotationStep::Failed(_)) {
            Run::Failed
        } else {
            Run::Running(rotation, BTreeMap::new())
        };
    }

    fn request(&self, state: &mut State, index: usize, node: usize) {
        let (coordinator, _) = self.runs[index];
        let is_connected = self.are_connected(state, coordinator, node);
        let Run::Running(rotation, replies) = &mut state.runs[index] else {
            return;
        };
        if !is_connected || !rotation.members::<MutantRules>().contains(&self.key(node)) {
            return;
        }
        let secrets = &mut state.nodes[node];
        let reply = match rotation.step() {
            RotationStep::Fetch(id) => Some(secrets.disclose::<MutantRules>(*id, &self.key(coordinator))),
            RotationStep::Distribute(proposal) => secrets.store(proposal.clone()).then_some(Disclosure::Unknown),
            RotationStep::ReadDecision
            | RotationStep::Decide { .. }
            | RotationStep::Switch(_)
            | RotationStep::Done
            | RotationStep::Failed(_) => None,
        };
        if let Some(reply) = reply {
            replies.entry(self.key(node)).or_insert(reply);
        }
    }

    /// The secrets that have been on the thief's node.
    fn stolen_secrets(&self, state: &State) -> Vec<Secret> {
        let mut secrets = vec![FIRST_SECRET];
        for thief in (0..self.nodes.len()).filter(|node| self.nodes[*node] == THIEF) {
            secrets.extend(state.nodes[thief].history().secrets());
            secrets.extend(state.nodes[thief].proposals().iter().map(History::current));
            let own_runs = (0..self.runs.len()).filter(|run| self.runs[*run].0 == thief);
            secrets.extend(own_runs.map(secret_of_run));
        }
        secrets
    }

    /// Whether a node admits the thief, or anyone who has only the disk of a member.
    fn admits_attacker(&self, state: &State, node: usize) -> bool {
        select_rules(self.missing_guard);
        let admits = |key: &NodeKey, secret| {
            let admission = state.nodes[node].history().admit::<MutantRules>(key, secret, true);
            matches!(admission, Admission::Serve | Admission::Update)
        };
        let admits_thief = |secret: Secret| [[THIEF; 32], NEW_KEY].iter().any(|key| admits(key, Some(secret)));
        self.stolen_secrets(state).into_iter().any(admits_thief) || self.keys().iter().any(|key| admits(key, None))
    }

    /// Whether the thief finds no quorum, if a majority has switched. Its own replica always replies.
    fn thief_has_no_quorum(&self, state: &State) -> bool {
        let quorum = majority(self.nodes.len());
        let switched = self.honest_nodes().filter(|node| has_revoked(state, *node));
        let admitting = self.honest_nodes().filter(|node| self.admits_attacker(state, *node));
        switched.count() < quorum || admitting.count() + 1 < quorum
    }

    /// Whether every node has all secrets of any node that serves it. This includes a new node that is configured with
    /// the current secret.
    fn served_nodes_have_all_secrets(&self, state: &State) -> bool {
        select_rules(self.missing_guard);
        self.honest_nodes().all(|node| {
            let history = state.nodes[node].history();
            let is_served = |key: &NodeKey, theirs: &History| {
                history.admit::<MutantRules>(key, Some(theirs.current()), theirs.is_rotated()) == Admission::Serve
            };
            let is_safe =
                |key: &NodeKey, theirs: &History| !is_served(key, theirs) || theirs.secrets().eq(history.secrets());
            is_safe(&NEW_KEY, &History::new(history.current()))
                && (0..self.nodes.len()).all(|peer| is_safe(&self.key(peer), state.nodes[peer].history()))
        })
    }

    /// Whether every decided secret is on a majority of the nodes that it does not revoke.
    fn decided_secrets_are_durable(&self, state: &State) -> bool {
        let mut decided = state.decisions.values().filter(|id| **id != FORGED_DECISION);
        decided.all(|id| {
            let copies = state.nodes.iter().filter_map(|secrets| {
                let mut histories = secrets.proposals().iter().chain([secrets.history()]);
                histories.find(|history| history.secrets().any(|secret| secret.id() == *id))
            });
            let copies: Vec<&History> = copies.collect();
            let revoked = copies.iter().map(|history| history.revoked().len()).max();
            copies.len() >= majority(self.nodes.len() - revoked.unwrap_or(0))
        })
    }

    fn party(&self, node: usize) -> Party {
        Party::Node(char::from(self.nodes[node]))
    }
}

fn secret_of_run(index: usize) -> Secret {
    Secret([index as u8 + 1; 32])
}

fn switch(state: &mut State, node: usize, history: History) {
    state.nodes[node].switch::<MutantRules>(history);
    let secrets = state.nodes[node].history().secrets();
    state.encrypted_under[node].extend(secrets);
}

fn has_revoked(state: &State, node: usize) -> bool {
    state.nodes[node].history().revoked().contains(&[THIEF; 32])
}

impl Model for RevocationWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            nodes: vec![Secrets::new(FIRST_SECRET); self.nodes.len()],
            encrypted_under: vec![BTreeSet::from([FIRST_SECRET]); self.nodes.len()],
            decisions: self.has_forged_decision.then_some((1, FORGED_DECISION)).into_iter().collect(),
            runs: vec![Run::NotStarted; self.runs.len()],
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let nodes = 0..self.nodes.len();
        for (index, run) in state.runs.iter().enumerate() {
            actions.push(Action::Step(index));
            if let Run::Running(rotation, _) = run
                && matches!(rotation.step(), RotationStep::Fetch(_) | RotationStep::Distribute(_))
            {
                actions.extend(nodes.clone().map(|node| Action::Request(index, node)));
            }
        }
        for from in nodes.clone() {
            let generation = |node: usize| state.nodes[node].history().generation();
            let behind = nodes.clone().filter(|to| generation(*to) < generation(from));
            actions.extend(behind.map(|to| Action::Handshake(from, to)));
        }
        actions.push(Action::ForgedHistory(0));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        match action {
            Action::Step(index) => self.step(&mut next, index),
            Action::Request(index, node) => self.request(&mut next, index, node),
            Action::Handshake(from, to) if self.admission(last, from, to) == Admission::Update => {
                switch(&mut next, to, last.nodes[from].history().clone());
            }
            Action::Handshake(..) => {}
            Action::ForgedHistory(node) => {
                let forged =
                    History::new(Secret([100; 32])).successor::<Sound>(Secret([101; 32]), &Membership::default());
                switch(&mut next, node, forged);
            }
        }
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no node loses a secret of its data", |_, state: &State| {
                let mut nodes = state.nodes.iter().zip(&state.encrypted_under);
                nodes
                    .all(|(secrets, used)| used.iter().all(|secret| secrets.history().generation_of(*secret).is_some()))
            }),
            Property::always("each generation has one secret", |_, state: &State| {
                state.nodes.iter().all(|first| {
                    state.nodes.iter().all(|second| {
                        let mut pairs = first.history().secrets().zip(second.history().secrets());
                        pairs.all(|(ours, theirs)| ours == theirs)
                    })
                })
            }),
            Property::always("a decided secret is on a majority", Self::decided_secrets_are_durable),
            Property::always("a served node has every secret", Self::served_nodes_have_all_secrets),
            Property::always("the thief has no quorum once a majority has switched", Self::thief_has_no_quorum),
            Property::always("a switched node admits no attacker", |world: &Self, state: &State| {
                let mut switched = world.honest_nodes().filter(|node| has_revoked(state, *node));
                switched.all(|node| !world.admits_attacker(state, node))
            }),
            Property::always("a finished revocation has revoked the thief", |world: &Self, state: &State| {
                let mut runs = state.runs.iter().zip(&world.runs);
                runs.all(|(run, (coordinator, revokes))| {
                    *run != Run::Done || !revokes || has_revoked(state, *coordinator)
                })
            }),
            Property::sometimes("every run finishes, and every node switches", |world: &Self, state: &State| {
                state.runs.iter().all(|run| *run == Run::Done)
                    && world.honest_nodes().all(|node| has_revoked(state, node))
            }),
        ]
    }
}

impl Narrated for RevocationWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let node = |(index, secrets): (usize, &Secrets)| {
            let proposal = |proposal: &History| format!("stores the proposal of secret {}", proposal.current().0[0]);
            let kind = if self.nodes[index] == THIEF { "stolen node" } else { "node" };
            Lifeline::new(self.party(index), format!("{kind} {}", char::from(self.nodes[index])))
                .with_facts([format!("uses secret {}", secrets.history().current().0[0])])
                .with_facts(has_revoked(state, index).then_some("has revoked T"))
                .with_facts(secrets.proposals().iter().map(proposal))
        };
        let decision = |(generation, id): (&u32, &SecretId)| match (0..self.runs.len())
            .find(|run| secret_of_run(*run).id() == *id)
        {
            Some(run) => format!("generation {generation} is secret {}", run + 1),
            None => format!("generation {generation} is forged"),
        };
        let register = Lifeline::new(REGISTER, "decisions").with_facts(state.decisions.iter().map(decision));
        state.nodes.iter().enumerate().map(node).chain([register]).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        let step_of = |index: usize| match &last.runs[index] {
            Run::Running(rotation, _) => Some(rotation.step()),
            Run::NotStarted | Run::Done | Run::Failed => None,
        };
        let coordinator = |index: usize| self.party(self.runs[index].0);
        vec![match action {
            Action::Step(index) => match step_of(index) {
                None if self.runs[index].1 => coordinator(index).note("starts to revoke T"),
                None => coordinator(index).note("starts a rotation"),
                Some(RotationStep::ReadDecision) => coordinator(index).sends(REGISTER, "read"),
                Some(RotationStep::Decide { .. }) => coordinator(index).sends(REGISTER, "conditional write"),
                Some(RotationStep::Fetch(_) | RotationStep::Distribute(_)) => {
                    coordinator(index).note("stops waiting for replies")
                }
                Some(RotationStep::Switch(_) | RotationStep::Done | RotationStep::Failed(_)) => {
                    coordinator(index).note("switches")
                }
            },
            Action::Request(index, node) => {
                let is_fetch = matches!(step_of(index), Some(RotationStep::Fetch(_)));
                let text = if is_fetch { "fetch the decided proposal" } else { "store the proposal" };
                if self.runs[index].0 == node {
                    coordinator(index).note(text)
                } else {
                    coordinator(index).sends(self.party(node), text)
                }
            }
            Action::Handshake(from, to) => self.party(from).sends(self.party(to), "history"),
            Action::ForgedHistory(node) => self.party(node).note("receives a history from an outsider"),
        }]
    }
}
