//! One object, its multipart upload, and one block that all their versions share (claim C10).
//!
//! Clients put, copy and delete the object, complete or abort the upload, and delete the bucket. A garbage collector
//! runs *inquiries*, which determine whether a version is *dead*, meaning that it can never be current again. Nodes
//! drop the references of dead versions, and delete unreferenced data. Rows and blocks follow the rules of `spec`.
//!
//! A *process* is a client or the collector, and `pid` is its index. A node that drops its last reference leaves a
//! *mark*, which allows it to delete the data. See `docs/design/blocks.md`.
//!
//! As in [`super::rows`], a node serves a request and the sender receives the reply in one step. A request that is
//! unserved at the end of its round can arrive at any later time. A coordinator that stalls or crashes is one that
//! takes no further step.
//!
//! The block's partition can move from nodes 0, 1, 2 to nodes 1, 2, 3 at any time, but the rows never move. Without
//! such a move, the nodes are interchangeable and are kept sorted. The replies of a round are therefore stored with the
//! nodes.

mod apply;
mod bucket;
mod check;
mod delivery;
mod events;
mod inquiry;
mod last_result;
mod node;
mod reclamation;
mod relay;
mod replay;
mod rules;
mod show;
mod state;
mod transition;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stateright::{Model, Path, Property};

use trellis_spec::block::Data;
use trellis_spec::flaw::Flaw;
use trellis_spec::layout::{LayoutVersion, View};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{Cell, OpId};
use trellis_spec::row::{UploadState, VersionId};
use trellis_spec::stamp::Stamp;

pub use self::check::search;
use self::last_result::LastResult;
use self::state::Stage;
pub use self::state::{Call, Key, Node, NodeReply, Process, Slot, State};
pub use super::rows::block_replay::{BlockAction, BlockReplica, BlockScenario, Program};
use crate::story::svg::picture;
use crate::story::walk::Replayable;

/// The number of nodes that store the rows. They come first among the nodes.
const ROW_REPLICAS: u8 = 3;
/// The number of version numbers that are reserved for each client.
const VERSIONS_PER_CLIENT: u8 = 4;

/// The clients, faults and bounds of a world.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The program of each client.
    pub programs: &'static [Program],
    /// How long after its start a PUT may propose its version. The clients' clocks are 10 units apart.
    pub valid: u64,
    /// The number of versions that one PUT may use.
    pub versions: u8,
    /// The number of stamps that one operation may use in addition to its first.
    pub stamps: u8,
    /// Whether processes can stop waiting for slow nodes.
    pub has_straggler_timeout: StragglerTimeout,
    /// The number of inquiries by the collector.
    pub inquiries: u8,
    /// The number of crashes that can occur while a node stores the block.
    pub crashes: u8,
    /// Whether replies can be lost.
    pub losses: Losses,
    /// Whether a node holds the block's lock from the check for references until the deletion.
    pub lock: Lock,
    /// Whether a metadata change is conditional on the row that it read.
    pub changes: Changes,
    /// Whether the block's partition moves.
    pub moves: Moves,
    /// Whether the reclamation of space is checked.
    pub drains: Drains,
    /// Whether replicas can also fetch the block from each other.
    pub relays: bool,
}

/// Whether processes can stop waiting for slow nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StragglerTimeout {
    /// A process continues only when the replies that it has received are decisive.
    Endless,
    /// The straggler timeout can expire at any time.
    Short,
}

/// Whether replies can be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Losses {
    /// Every reply arrives.
    Never,
    /// Any reply to a client can be lost.
    Allowed,
}

/// Whether a node holds the block's lock from the check for references until the deletion of the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lock {
    /// The check and the deletion are one step.
    Held,
    /// A reference can be added between the check and the deletion.
    NotHeld,
}

/// Whether a change of an object's metadata is conditional on the row that it read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changes {
    /// The change is a compare-and-swap.
    Guarded,
    /// The change is an unconditional write.
    Blind,
}

/// Whether and how the block's partition moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moves {
    /// The partition does not move.
    Never,
    /// The partition moves once, according to the protocol.
    Once,
    /// As `Once`, but one continuing owner never syncs.
    WithoutOne,
    /// As `Once`, but nodes serve requests under older views.
    Unchecked,
    /// As `Once`, but a node does not adopt the view of a new owner that copies from it.
    Unwedged,
    /// As `Once`, but the old layout is retired as soon as one new owner is synced.
    RetiredAtOne,
}

/// Whether the world checks that the space of dead versions is reclaimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drains {
    /// Only safety is checked.
    Unchecked,
    /// Reclamation is checked from every state, with each node down in turn.
    Checked,
}

impl Plan {
    /// A plan with these clients, one layout and one inquiry.
    pub const fn of(programs: &'static [Program]) -> Self {
        Plan {
            programs,
            valid: 5,
            versions: 1,
            stamps: 0,
            has_straggler_timeout: StragglerTimeout::Endless,
            inquiries: 1,
            crashes: 0,
            losses: Losses::Never,
            lock: Lock::Held,
            changes: Changes::Guarded,
            moves: Moves::Never,
            drains: Drains::Unchecked,
            relays: false,
        }
    }
}

/// A plan, and the guard that is missing, if any.
#[derive(Clone, Copy)]
pub struct BlockWorld {
    plan: Plan,
    missing_guard: Option<Flaw>,
    /// Whether the nodes are kept sorted, which merges symmetric states.
    sorted: bool,
}

/// The result of checking a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All invariants hold.
    Fine,
    /// The invariant with this name is violated.
    Violated(&'static str),
}

impl Display for Verdict {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Fine => f.write_str("all invariants hold"),
            Verdict::Violated(invariant) => write!(f, "violated invariant: {invariant}"),
        }
    }
}

/// One step. Nodes, processes and versions are identified by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Action {
    /// The collector starts an inquiry about a version.
    Inquire(u8),
    /// The request of a process (first number) is served by a node (second number), and the reply is received.
    Deliver(u8, u8),
    /// As `Deliver`, but the reply is lost.
    Lose(u8, u8),
    /// As `Lose`, but the node crashes after the first step of storing the block.
    Cut(u8, u8),
    /// The straggler timeout of a process expires.
    StragglerTimeout(u8),
    /// A node serves the delayed request with this index.
    Late(u8, u8),
    /// A node drops its reference to a dead version.
    Drop(u8, u8),
    /// A node finds the data unreferenced, without holding the lock.
    Notice(u8),
    /// A node deletes the data.
    Delete(u8),
    /// The new owner learns of the new layout.
    Learn,
    /// An owner in the new layout copies (*pulls*) the references from a node of the old layout.
    Pull(u8, u8),
    /// A syncing node fetches the data.
    Fetch(u8),
    /// A node finishes its sync, which copies the partition for the new layout.
    Synced(u8),
    /// A node learns that the old layout is retired.
    Retire(u8),
    /// The node that left the partition drops its references and data.
    Leave,
    /// A process (first number) requests that a node (third number) fetch the block from another one (second number).
    Relay(u8, u8, u8),
    /// The node that is fetching the block takes its next step.
    ContinueRelay,
}

impl BlockWorld {
    /// The world of a plan, without the given guard.
    pub fn new(plan: Plan, missing_guard: Option<Flaw>) -> Self {
        BlockWorld {
            plan,
            missing_guard,
            // A relay refers to nodes by their positions.
            sorted: plan.moves == Moves::Never && !plan.relays,
        }
    }

    /// The same world without symmetry reduction, so that every node keeps its position and its name.
    pub fn unsorted(self) -> Self {
        BlockWorld { sorted: false, ..self }
    }

    /// Whether replicas can fetch the block from each other.
    pub(crate) fn has_relays(&self) -> bool {
        self.plan.relays
    }

    fn has_layout_change(&self) -> bool {
        self.plan.moves != Moves::Never
    }

    fn node_count(&self) -> u8 {
        if self.has_layout_change() { 4 } else { 3 }
    }

    fn collector(&self) -> u8 {
        u8::try_from(self.plan.programs.len()).unwrap_or(u8::MAX)
    }

    /// The replica sets of the block's partition in a view.
    fn sets(view: View) -> ReplicaSets {
        let layouts = view.lo.0..=view.hi.0;
        ReplicaSets::new(layouts.map(|layout| (layout - 1..layout + 2).map(NodeId).collect()).collect())
    }

    fn row_sets() -> ReplicaSets {
        ReplicaSets::new(vec![(0..u64::from(ROW_REPLICAS)).map(NodeId).collect()])
    }

    fn version(client: u8, tries: u8) -> VersionId {
        version_id(1 + client * VERSIONS_PER_CLIENT + tries)
    }

    fn client_of(version: VersionId) -> u8 {
        (version.0[0] - 1) / VERSIONS_PER_CLIENT
    }

    /// The initial state, in which every client has sent its first request.
    fn initial_state(&self, start_times: Vec<u64>) -> State {
        let mut node = Node {
            object: Cell::default(),
            upload: state::initial_upload(UploadState::Open, 0),
            references: BTreeMap::new(),
            mark: None,
            data: Data::Absent,
            found_unreferenced: false,
            view: first_view(),
            synced: false,
            slots: vec![Slot::Empty; usize::from(self.collector()) + 1],
            late: BTreeSet::new(),
            gate: Cell::default(),
            bucket: Cell::default(),
        };
        for (client, program) in (0_u8..).zip(self.plan.programs) {
            let version = Self::version(client, 0);
            let time = start_times[usize::from(client)];
            let upload_state = match program {
                Program::Resume => UploadState::Aborted,
                Program::Finish => {
                    UploadState::Completing(state::completion(version, Stamp::new(time, u64::from(client) + 1)))
                }
                Program::DropBucket => {
                    node.bucket = bucket::initial_bucket();
                    continue;
                }
                Program::Change => {
                    node.object = state::initial_object(version);
                    node.references.insert(version, state::reference(version, 0));
                    node.data = Data::Verified;
                    continue;
                }
                Program::Put | Program::Copy | Program::Delete | Program::Upload | Program::Abort => continue,
            };
            node.upload = state::initial_upload(upload_state, time);
            node.references.insert(version, state::reference(version, 0));
            node.data = Data::Verified;
        }
        let process = |_| Process {
            stage: Arc::new(Stage::Done),
            step: 0,
            stamps: 0,
            tries: 0,
            version: VersionId::default(),
            until: 0,
            stamp: Stamp::ZERO,
            view: first_view(),
            round: 0,
            call: None,
            upload: OpId::default(),
            deletion: Default::default(),
            result: LastResult::default(),
        };
        let mut state = State {
            nodes: (0..self.node_count()).map(|_| Arc::new(node.clone())).collect(),
            processes: (0..=self.collector()).map(process).collect(),
            dead: BTreeMap::new(),
            pulling: vec![None; usize::from(self.node_count())],
            relay: None,
            stored_before: BTreeSet::new(),
            start_times,
            inquiries: 0,
            crashes: 0,
            dropped: false,
            deleted: false,
        };
        (0..self.collector()).for_each(|client| self.start_client(&mut state, client, 0));
        state
    }
}

/// The version with this number.
fn version_id(version: u8) -> VersionId {
    VersionId([version; 16])
}

fn first_view() -> View {
    View { lo: LayoutVersion(1), hi: LayoutVersion(1) }
}

/// Every possible order of the clients' clocks.
fn clock_orders(clients: usize) -> Vec<Vec<u64>> {
    let mut orders = vec![vec![]];
    for _ in 0..clients {
        orders = orders
            .into_iter()
            .flat_map(|order: Vec<u64>| {
                let unused = (1..=clients as u64).map(|rank| rank * 10);
                let unused: Vec<u64> = unused.filter(|time| !order.contains(time)).collect();
                unused.into_iter().map(move |time| [order.clone(), vec![time]].concat())
            })
            .collect();
    }
    orders
}

impl Model for BlockWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        rules::select(self.missing_guard);
        clock_orders(self.plan.programs.len()).into_iter().map(|times| self.initial_state(times)).collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        rules::select(self.missing_guard);
        self.process_actions(state, actions);
        self.node_actions(state, actions);
        if self.has_layout_change() {
            self.transition_actions(state, actions);
        }
        if self.plan.relays {
            self.relay_actions(state, actions);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        rules::select(self.missing_guard);
        let mut next = state.clone();
        self.apply(&mut next, action);
        self.normalize(&mut next);
        Some(next)
    }

    fn format_step(&self, last: &State, action: Action) -> Option<String> {
        Some(self.step(last, action, &self.names()).0)
    }

    fn as_svg(&self, path: Path<State, Action>) -> Option<String> {
        picture(self, path)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always("C10", |_, state: &State| check::all_readable_are_stored(state)),
            Property::always("no data without a reference or a mark", |_, state: &State| {
                check::all_data_is_accounted_for(state)
            }),
        ];
        if self.plan.inquiries > 0 {
            properties.push(Property::sometimes("a reference was dropped", |_, state: &State| state.dropped));
            properties.push(Property::sometimes("data was deleted", |_, state: &State| state.deleted));
        }
        if self.plan.drains == Drains::Checked {
            properties
                .push(Property::always("the space of unreferenced blocks is reclaimed", |world: &Self, state| {
                    world.reclaims_space(state)
                }));
        }
        if self.has_layout_change() {
            properties.push(Property::sometimes("the partition moved", |_, state: &State| {
                state.nodes.iter().any(|node| node.view.lo == LayoutVersion(2))
            }));
        }
        if self.plan.relays {
            properties.extend(self.relay_properties());
        }
        properties
    }
}
