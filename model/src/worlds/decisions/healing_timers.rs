//! The timing of automatic layouts ([`trellis_spec::healing`]), while one node's connections come and go.
//!
//! Three storage nodes and a gateway form the *core*. The fourth storage node is the *subject*. In the initial state,
//! `a` makes the subject absent, and `e` adds an absent node to the core.
//!
//! | Letter | Actor |
//! |---|---|
//! | `T` | Time passes, and every node samples its connections. |
//! | `L` | The subject connects to all nodes or to none. |
//! | `l` | The subject connects only to one storage node, only to the gateway, or to all nodes but one. |
//! | `P` | All connections fail, or are restored. |
//! | `S` | The machines are suspended for a period. |
//! | `R` | A storage node restarts with its persisted timers. |
//! | `H` | An operator suspends healing. |
//! | `V` | The subject is revoked, while its connections are still open. |
//! | `M` | The migration finishes. |
//! | `E` | A node decides, and later has its proposal elected. The election is atomic (claim `elect`). |

use std::collections::BTreeSet;

use trellis_spec::healing::{Evidence, Proposal, RoleChange, Sample, Timers, decide};
use trellis_spec::layout::assign::Role;
use trellis_spec::layout::{Knowledge, Layout, initial};
use trellis_spec::quorum::NodeId;

use super::healing_guards::{all_synced, healthy, member, retire};
use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const AGREEMENT: &str = "a node is left out only after a period in which a majority was up without it";
const UNSEEN: &str = "a node is not left out while a reachable node is connected to it";
const RESTARTS: &str = "a restart loses less than one checkpoint of a timer";
const SPACING: &str = "automatic layouts are a period apart, and follow a finished migration";
const READMISSION: &str = "a node is readmitted only after a period online, and not after two exclusions";
const REVOCATION: &str = "a revoked node is not readmitted";
const MAINTENANCE: &str = "nothing is proposed during a hold";
const ELECTED: &str = "an automatic layout is elected";

/// The period and the checkpoint interval, in ticks.
const PERIOD: u64 = 2;
const SUBJECT: NodeId = NodeId(3);
const GATEWAY: NodeId = NodeId(4);
const SPARE: NodeId = NodeId(5);

/// The nodes to which the subject is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Reach {
    All,
    Nobody,
    Only(NodeId),
    AllBut(NodeId),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    knowledge: Knowledge,
    reach: Reach,
    is_partitioned: bool,
    was_suspended: bool,
    is_revoked: bool,
    hold_ticks: u64,
    /// The timers of each node by its number: in memory, and on disk.
    timers: Vec<(Timers, Timers)>,
    /// The proposal of each actor, until its election.
    proposals: Vec<Option<Proposal>>,
    truth: Truth,
}

/// What really happened. The times count the samples at which the core was connected, up to one more than a period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Truth {
    /// Since the subject was last connected to a majority.
    offline_samples: u64,
    /// Since the subject was last not connected to a majority.
    online_samples: u64,
    /// Since the last automatic layout.
    settled_samples: u64,
    exclusions: u8,
}

impl Cluster {
    fn newest(&self) -> &Layout {
        self.knowledge.newest().expect("there is a first layout")
    }

    /// The nodes to which a node is connected, including itself.
    fn connected(&self, node: NodeId) -> BTreeSet<NodeId> {
        let reaches = |other| match self.reach {
            Reach::All => true,
            Reach::Nobody => false,
            Reach::Only(node) => node == other,
            Reach::AllBut(node) => node != other,
        };
        let is_connected = |other: &NodeId| match (node, *other) {
            _ if node == *other => true,
            _ if self.is_partitioned => false,
            (SUBJECT, other) | (other, SUBJECT) => reaches(other),
            _ => true,
        };
        let members = self.newest().members.iter();
        members.map(|member| member.id).filter(is_connected).collect()
    }

    fn is_migrating(&self) -> bool {
        let mut views = self.newest().partitions().map(|partition| self.knowledge.view(partition));
        views.any(|view| view.lo < view.hi)
    }

    fn tick(&mut self) {
        let elapsed_ms = if self.was_suspended { 1 + PERIOD } else { 1 };
        for (node, connected) in self.timed_nodes() {
            let sample = Sample { connected: &connected, elapsed_ms, elapsed_max_ms: 1 };
            let (timers, stored) = &mut self.timers[node];
            timers.advance::<MutantRules>(&self.knowledge, sample, PERIOD);
            if timers.must_persist::<MutantRules>(stored, PERIOD) {
                stored.clone_from(timers);
            }
        }
        (self.was_suspended, self.hold_ticks) = (false, self.hold_ticks.saturating_sub(1));
        let truth = &mut self.truth;
        if self.is_partitioned {
            // A period can start during a partition, but does not advance.
            truth.offline_samples = truth.offline_samples.max(1);
            truth.settled_samples = truth.settled_samples.max(1);
            return;
        }
        let is_online = matches!(self.reach, Reach::All | Reach::AllBut(_));
        let count = |samples: u64| (samples + 1).min(PERIOD + 1);
        truth.offline_samples = if is_online { 0 } else { count(truth.offline_samples) };
        truth.online_samples = if is_online { count(truth.online_samples) } else { 0 };
        truth.settled_samples = count(truth.settled_samples);
    }

    /// The numbers and connections of the core's storage nodes. The subject's own timers are omitted.
    fn timed_nodes(&self) -> Vec<(usize, BTreeSet<NodeId>)> {
        let members = self.newest().members.iter();
        let core = members.filter(|member| member.role.stores() && member.id != SUBJECT);
        core.map(|member| (member.id.0 as usize, self.connected(member.id))).collect()
    }

    fn evidence(&self, decider: NodeId) -> Evidence {
        let observe = |node: NodeId| {
            let mut observation = healthy(self.newest(), 0);
            observation.timers = self.timers[node.0 as usize].0.clone();
            observation.connected = self.connected(node);
            (node, observation)
        };
        Evidence {
            period_ms: PERIOD,
            hold_until_us: self.hold_ticks,
            due_us: 0,
            knowledge: self.knowledge.clone(),
            announcements: all_synced(self.newest(), |_| true),
            elected_ms: (self.knowledge.newest_first().map(|layout| (layout.version, 0))).collect(),
            observations: self.connected(decider).into_iter().map(observe).collect(),
            revoked: self.is_revoked.then_some(SUBJECT).into_iter().collect(),
        }
    }

    /// A period has elapsed if there was one sample at its start, and one for each of its ticks.
    fn check(&self, proposal: &Proposal, findings: &mut Findings) {
        let truth = &self.truth;
        findings.require(MAINTENANCE, self.hold_ticks == 0);
        if proposal.nodes.contains(&SUBJECT) && proposal.change == RoleChange::LeaveOut {
            findings.require(AGREEMENT, truth.offline_samples > PERIOD);
            findings.require(UNSEEN, self.reach == Reach::Nobody);
        } else if proposal.nodes.contains(&SUBJECT) {
            findings.require(READMISSION, truth.online_samples > PERIOD && truth.exclusions < 2);
            findings.require(REVOCATION, !self.is_revoked);
        }
        findings.require(SPACING, truth.settled_samples > PERIOD && !self.is_migrating());
    }

    fn decide_or_elect(&mut self, actor: usize, findings: &mut Findings) -> Option<&'static str> {
        let Some(proposal) = self.proposals[actor].take() else {
            // Rival proposers are different nodes.
            let proposal = decide::<MutantRules>(&self.evidence(NodeId(actor as u64 % 2))).proposal?;
            self.check(&proposal, findings);
            self.proposals[actor] = Some(proposal);
            return Some("decide to propose a layout");
        };
        if proposal.layout.version != self.newest().version.next() {
            return Some("lose the election");
        }
        findings.witness(ELECTED, true);
        self.truth.settled_samples = 0;
        self.truth.exclusions += u8::from(proposal.change == RoleChange::LeaveOut);
        self.knowledge.learn(proposal.layout).ok()?;
        Some("win the election")
    }
}

impl System for Cluster {
    const INVARIANTS: &[&str] = &[AGREEMENT, UNSEEN, RESTARTS, SPACING, READMISSION, REVOCATION, MAINTENANCE];
    const WITNESSES: &[&str] = &[ELECTED];

    fn new(flags: &str, actors: usize) -> Self {
        let count = if flags.contains('e') { 6 } else { 5 };
        let mut members: Vec<_> = (0..count).zip('a'..).map(|(id, zone)| member(id, zone)).collect();
        for member in &mut members {
            member.role = match member.id {
                GATEWAY => Role::Gateway,
                id => member.role.absent_if(id == SPARE || id == SUBJECT && flags.contains('a')),
            };
        }
        Cluster {
            knowledge: Knowledge::of(initial(members, 3, 4).expect("there are three storage nodes")),
            reach: Reach::Nobody,
            is_partitioned: false,
            was_suspended: false,
            is_revoked: false,
            hold_ticks: 0,
            timers: vec![Default::default(); 6],
            proposals: vec![None; actors],
            truth: Truth { settled_samples: PERIOD + 1, ..Truth::default() },
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'T' => ("time", 1),
            'L' => ("subject", 2),
            'l' => ("subject", 3),
            'P' => ("network", 1),
            'S' => ("machines", 1),
            'R' => ("restart", 3),
            'H' | 'V' => ("operator", 1),
            'M' => ("migration", 1),
            _ => ("proposer", 1),
        }
    }

    fn step(
        &mut self,
        letter: char,
        Action { actor, choice }: Action,
        findings: &mut Findings,
    ) -> Option<&'static str> {
        match letter {
            'T' => self.tick(),
            'L' => self.reach = [Reach::All, Reach::Nobody][choice],
            'l' => self.reach = [Reach::Only(NodeId(2)), Reach::Only(GATEWAY), Reach::AllBut(NodeId(0))][choice],
            'P' => self.is_partitioned = !self.is_partitioned,
            'S' => self.was_suspended = true,
            'H' => self.hold_ticks = 1,
            'V' => self.is_revoked = true,
            'M' => retire(&mut self.knowledge),
            'R' => {
                let (timers, stored) = &mut self.timers[choice];
                let before = std::mem::replace(timers, Timers::restore::<MutantRules>(stored));
                findings.require(RESTARTS, before.of(SUBJECT) < timers.of(SUBJECT) + PERIOD);
            }
            _ => return self.decide_or_elect(actor, findings),
        }
        Some(match letter {
            'T' => "advance, and sample the connections",
            'L' | 'l' | 'P' => "change the connections",
            'S' => "suspend for a period",
            'H' => "hold",
            'V' => "revoke the subject",
            'M' => "finish",
            _ => "restart",
        })
    }

    fn facts(&self) -> Vec<String> {
        let newest = self.newest();
        let stores = newest.member(SUBJECT).is_some_and(|member| member.role.stores());
        let role = if stores { "stores data" } else { "is left out" };
        let reach = match self.reach {
            _ if self.is_partitioned => "all connections are down".to_owned(),
            Reach::All => "the subject is connected to all nodes".to_owned(),
            Reach::Nobody => "the subject is offline".to_owned(),
            Reach::Only(node) => format!("the subject is connected only to node {}", node.0),
            Reach::AllBut(node) => format!("the subject is connected to all nodes but {}", node.0),
        };
        let timers: Vec<u64> = self.timers[..3].iter().map(|(timers, _)| timers.of(SUBJECT)).collect();
        vec![format!("in layout {}, the subject {role}", newest.version.0), reach, format!("timers {timers:?}")]
    }
}
