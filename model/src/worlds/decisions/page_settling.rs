//! A new owner that settles the rows of a page concurrently, as a node does ([`PageSettling`]).
//!
//! Every request to every replica is a separate step. The driver is as careless as the interface allows: it finishes the
//! page at any time, sets any row aside, and announces the result of any of its syncs. It pulls the page at most twice.
//!
//! The prefix of a script is `s2` for the layouts AB and BC, or `s3` for ABC and BCD. Each further letter is a row with an
//! acknowledged value on A and B. With `p`, A has also promised a later ballot, and with `w`, it has a later failed write.
//!
//! | Letter | Actor |
//! |---|---|
//! | `S` | Pulls the page from any quorum, or finishes it. |
//! | `R` | Starts the sync of the next row, or sets a running one aside. |
//! | `M` | Delivers the current request of a row to a replica, and its reply. |
//! | `C` | Another coordinator obtains a promise from B for the first row, once. |

use trellis_spec::layout::{
    Health, LayoutVersion, PageSettling, Sources, Sync, SyncInput, SyncStep, Synced, pulled_rows,
};
use trellis_spec::machine::Machine;
use trellis_spec::register::{Accepted, Cell, Content, Copied, OpId, Purpose, Reply, Request, RoundRequest};
use trellis_spec::stamp::Stamp;

use super::{Action, Findings, System};
use crate::operations::value::{Body, OpIndex, RowValue, writer};
use crate::worlds::rows::{World, layout_knowledge};
use crate::worlds::rules::{MutantRules, PARTITION};

const HOLDS_VALUES: &str = "a synced owner has every acknowledged value, or a later one";
/// The guard `sync.no_promise_above` of the proof.
const NO_PROMISE_ABOVE: &str = "a synced owner has no row below a promise that its sources have reported";
const SYNCED: &str = "the owner is synced";
const SYNCED_LATER: &str = "the owner is synced after a row was set aside";

const ROWS_MAX: usize = 2;
const NODES_MAX: usize = 4;
const PULLS_MAX: u8 = 2;
const NEW_LAYOUT: LayoutVersion = LayoutVersion(2);

type RowSync = Sync<usize, RowValue, MutantRules>;
type Step = SyncStep<usize, RowValue>;

/// The sync of one row, its current request, and the replicas that have served it, as a bit set.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Running {
    sync: RowSync,
    request: RoundRequest<RowValue>,
    served: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Transition {
    /// The rows of each node. The last node is the new owner.
    nodes: Vec<Vec<Cell<RowValue>>>,
    sync: RowSync,
    /// The round of the pull that the sync has requested.
    pull_round: Option<u32>,
    pull_count: u8,
    page: Option<PageSettling<usize>>,
    running: [Option<Running>; ROWS_MAX],
    /// The last stamp that was issued for each row.
    stamps: [Stamp; ROWS_MAX],
    has_competed: bool,
    /// For the checker: the highest promise for each row in the last page.
    reported_promises: [Stamp; ROWS_MAX],
}

fn write(op: u8, time: u64) -> Request<RowValue> {
    Request::Write(Accepted {
        ballot: Stamp::new(time, 0),
        op: OpId([op; 16]),
        base: None,
        content: Content::Value(RowValue::Object(OpIndex(op), Body::Here)),
    })
}

fn prepare(time: u64) -> Request<RowValue> {
    Request::Prepare { ballot: Stamp::new(time, 0), purpose: Purpose::Propose }
}

fn serve(cell: &mut Cell<RowValue>, request: &Request<RowValue>) -> Reply<RowValue> {
    let served = cell.serve::<MutantRules>(Stamp::ZERO, request);
    if let Some(changed) = served.changed {
        *cell = changed;
    }
    served.reply
}

impl Transition {
    fn owner(&self) -> usize {
        self.nodes.len() - 1
    }

    fn announce(&self, synced: Synced, findings: &mut Findings) {
        if synced.announcement().version < NEW_LAYOUT {
            return;
        }
        for (cell, promise) in self.nodes[self.owner()].iter().zip(self.reported_promises) {
            findings.require(HOLDS_VALUES, writer(cell.accepted.as_ref()).is_some());
            findings.require(NO_PROMISE_ABOVE, cell.ballot() >= promise);
        }
        findings.witness([SYNCED, SYNCED_LATER][usize::from(self.pull_count > 1)], true);
    }

    /// Performs the steps of the partition's sync that need no other node.
    fn drive(&mut self, mut step: Step, findings: &mut Findings) {
        loop {
            step = match step {
                SyncStep::Raise(_) => self.sync.on(SyncInput::Raised),
                SyncStep::Copy(rows) => {
                    let blocked = rows.into_iter().filter_map(|row| self.copy(row)).collect();
                    self.sync.on(SyncInput::Copied(blocked))
                }
                SyncStep::Pull { round, .. } => return self.pull_round = Some(round),
                SyncStep::Again { above } => return self.page = Some(PageSettling::new(&self.sync, above)),
                SyncStep::Done(synced) => return self.announce(synced, findings),
                SyncStep::Wait => return,
                SyncStep::Ask(..) | SyncStep::Gated(_) => unreachable!("the sync of a partition settles no row"),
            };
        }
    }

    /// Copies a row to the owner. Returns it with the owner's promise if that blocks the copy.
    fn copy(&mut self, (row, value): (usize, Accepted<RowValue>)) -> Option<(usize, Stamp)> {
        let owner = self.owner();
        match self.nodes[owner][row].copy::<MutantRules>(&value) {
            Copied::Held => {}
            Copied::Taken(cell) => self.nodes[owner][row] = cell,
            Copied::Promised(promise) => return Some((row, promise)),
        }
        None
    }

    /// Pulls from a majority of the old layout, which excludes `silent` if it has three nodes.
    fn pull(&mut self, silent: usize, findings: &mut Findings) -> Option<&'static str> {
        let round = self.pull_round.take().filter(|_| self.pull_count < PULLS_MAX)?;
        self.pull_count += 1;
        self.reported_promises = Default::default();
        let sources: Vec<usize> = (0..self.owner()).filter(|node| *node != silent).collect();
        (sources.len() == 2).then_some(())?;
        for source in sources {
            let page = pulled_rows(self.nodes[source].iter().cloned().enumerate(), Stamp::ZERO, ROWS_MAX);
            for (row, cell) in &page.rows {
                self.reported_promises[*row] = self.reported_promises[*row].max(cell.promised);
            }
            let step = self.sync.on(SyncInput::Pulled(round, World::node(source), page));
            self.drive(step, findings);
        }
        Some("pull the page")
    }

    fn finish_page(&mut self, findings: &mut Findings) -> Option<&'static str> {
        let step = self.page.take()?.finish::<_, MutantRules>(|input| self.sync.on(input));
        self.running = Default::default();
        self.drive(step, findings);
        Some("finish the page")
    }

    /// Passes an input to the sync of a row.
    fn drive_row(
        &mut self,
        (row, mut sync): (usize, RowSync),
        input: SyncInput<usize, RowValue>,
        findings: &mut Findings,
    ) {
        let mut step = sync.on(input);
        if let SyncStep::Again { above } = step {
            self.stamps[row] = Stamp::new(self.stamps[row].max(above).time + 1, 1);
            step = sync.on(SyncInput::Again(self.stamps[row]));
        }
        let earlier = self.running[row].take();
        if let Some((page, settled)) = self.page.as_mut().zip(sync.settled_row()) {
            page.record(settled);
        }
        self.running[row] = match step {
            SyncStep::Ask(_, request) => Some(Running { sync, request, served: 0 }),
            SyncStep::Wait => earlier.map(|earlier| Running { sync, ..earlier }),
            SyncStep::Done(synced) => {
                self.announce(synced, findings);
                None
            }
            SyncStep::Pull { .. } => None,
            SyncStep::Raise(_) | SyncStep::Copy(_) | SyncStep::Again { .. } | SyncStep::Gated(_) => {
                unreachable!("the sync of a row only sends requests")
            }
        };
    }

    fn deliver(&mut self, row: usize, node: usize, findings: &mut Findings) -> Option<&'static str> {
        let running = self.running[row].as_mut().filter(|running| running.served & 1 << node == 0)?;
        running.served |= 1 << node;
        let reply = serve(&mut self.nodes.get_mut(node)?[row], &running.request.request);
        let input = SyncInput::Reply(running.request.round, World::node(node), reply);
        let sync = running.sync.clone();
        self.drive_row((row, sync), input, findings);
        Some(["deliver a request for the first row", "deliver a request for the second row"][row])
    }
}

impl System for Transition {
    const INVARIANTS: &[&str] = &[HOLDS_VALUES, NO_PROMISE_ABOVE];
    const WITNESSES: &[&str] = &[SYNCED, SYNCED_LATER];

    fn new(initial: &str, _: usize) -> Self {
        let replicas: u8 = if initial.contains('3') { 3 } else { 2 };
        let rows = &initial[2..];
        let mut nodes = vec![vec![Cell::default(); rows.len()]; usize::from(replicas) + 1];
        for (row, letter) in rows.chars().enumerate() {
            for node in &mut nodes[..2] {
                serve(&mut node[row], &write(0, 10));
            }
            let later = if letter == 'p' { prepare(20) } else { write(1, 20) };
            serve(&mut nodes[0][row], &later);
        }
        let layouts = [(0..replicas).collect(), (1..=replicas).collect()];
        let views = layout_knowledge(replicas + 1, &layouts, None);
        let in_transition = views.iter().find(|(view, _)| view.lo < view.hi);
        let (_, knowledge) = in_transition.expect("two layouts have a transition");
        let owner = World::node(replicas.into());
        let mut transition = Transition {
            nodes,
            sync: Sync::new(Sources::of::<MutantRules>(knowledge, owner, PARTITION, Health::Whole)),
            pull_round: None,
            pull_count: 0,
            page: None,
            running: Default::default(),
            // The owner's clock is between the acknowledged value and the later promise.
            stamps: [Stamp::new(15, 1); ROWS_MAX],
            has_competed: false,
            reported_promises: Default::default(),
        };
        let step = transition.sync.on(SyncInput::Start);
        transition.drive(step, &mut Findings::default());
        transition
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'S' => ("sync", NODES_MAX),
            'R' => ("rows", ROWS_MAX + 1),
            'M' => ("network", ROWS_MAX * NODES_MAX),
            _ => ("coordinator", 1),
        }
    }

    fn step(&mut self, letter: char, Action { choice, .. }: Action, findings: &mut Findings) -> Option<&'static str> {
        match letter {
            'S' if choice == NODES_MAX - 1 => self.finish_page(findings),
            'S' => self.pull(choice, findings),
            'R' if choice == ROWS_MAX => {
                let row = self.page.as_mut()?.start_next()?;
                self.drive_row(row, SyncInput::Start, findings);
                Some("start the next row")
            }
            'R' => {
                let sync = self.running[choice].as_ref()?.sync.clone();
                self.drive_row((choice, sync), SyncInput::SetAside, findings);
                Some("set a row aside")
            }
            'M' => self.deliver(choice / NODES_MAX, choice % NODES_MAX, findings),
            _ => {
                (!std::mem::replace(&mut self.has_competed, true)).then_some(())?;
                serve(&mut self.nodes[1][0], &prepare(30));
                Some("obtain a promise")
            }
        }
    }

    fn facts(&self) -> Vec<String> {
        let describe = |(rows, name): (&Vec<Cell<RowValue>>, char)| {
            let row = |cell: &Cell<RowValue>| format!("ballot {}, promise {}", cell.ballot().time, cell.promised.time);
            format!("{name}: {}", Vec::from_iter(rows.iter().map(row)).join("; "))
        };
        self.nodes.iter().zip('A'..).map(describe).collect()
    }
}
