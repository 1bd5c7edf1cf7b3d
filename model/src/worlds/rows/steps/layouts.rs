//! Layout changes: the knowledge of nodes, epoch fencing, and the ghost state of the invariants.
//!
//! The content of a layout travels with any request that refers to it: a replica that needs the layout receives it and
//! serves the request in one step. Learning a layout without a request is also a step. Announcements of syncs are
//! durable and stay true, so a node reads them directly from the announcing node. Receiving one late is equivalent to
//! acting on it late.

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_spec::flaw::{Flaw, Sound};
use trellis_spec::layout::assign::Role;
use trellis_spec::layout::{
    Admitted, AnnouncementSet, Epoch, Forced, Knowledge, Layout, LayoutUpdate, LayoutVersion, Member, Refusal, View,
    apply_update, initial,
};
use trellis_spec::quorum::{ReplicaSets, SurvivorLevel, majority};
use trellis_spec::register::{Audience, Cell, Request};
use trellis_spec::stamp::Stamp;

use crate::operations::coordinator::Call;
use crate::operations::value::{Key, RowValue};
use crate::worlds::rows::state::{Disk, Ghost, LayoutState, Running};
use crate::worlds::rows::{
    Action, Column, DiskLoss, Disks, Entrance, Force, Learning, Progress, Snapshots, State, World,
};
use crate::worlds::rules::PARTITION;

/// The version of the first layout.
pub(super) const FIRST: LayoutVersion = LayoutVersion(1);

/// The knowledge that corresponds to each reachable view.
pub(crate) fn knowledge(replicas: u8, layouts: &[Vec<u8>], force: Option<&Force>) -> BTreeMap<View, Knowledge> {
    let first = initial((0..replicas).map(member).collect(), replicas, 1).expect("there is one member per replica");
    let mut known: Option<Knowledge> = None;
    let mut all = BTreeMap::new();
    for (version, nodes) in (1..).map(LayoutVersion).zip(layouts) {
        let previous = known.as_ref().and_then(Knowledge::newest).map_or([0; 32], Layout::hash);
        let force = force.filter(|force| u64::from(force.layout) == version.0);
        let forced = force.zip(known.as_ref());
        let layout = Layout {
            forced: forced.map(|(force, known)| Forced::assess(known, Epoch(1), force.lost_nodes().collect())),
            version,
            previous,
            replication_factor: nodes.len() as u8,
            assignment: vec![nodes.iter().map(|node| u16::from(*node)).collect()],
            ..first.clone()
        };
        let mut knowledge = known.take().unwrap_or_else(|| Knowledge::of(layout.clone()));
        learn(&mut knowledge, &LayoutUpdate::Elected(vec![layout]));
        for lo in (1..=version.0).map(LayoutVersion) {
            let mut raised = knowledge.clone();
            learn(&mut raised, &LayoutUpdate::Viewed(PARTITION, View { lo, hi: version }));
            all.insert(raised.view(PARTITION), raised);
        }
        known = Some(knowledge);
    }
    all
}

fn member(index: u8) -> Member {
    Member {
        id: World::node(usize::from(index)),
        ..Member::storage([index; 32], [index; 16], index.to_string(), 1)
    }
}

/// Applies a layout update as any node would. Announcements of syncs are not stored, but read from their nodes.
fn learn(knowledge: &mut Knowledge, update: &LayoutUpdate) {
    apply_update::<Sound>(World::node(0), knowledge, &mut AnnouncementSet::default(), update)
        .expect("each layout follows the previous one");
}

impl World {
    /// The knowledge of a node with this view.
    pub fn knowledge(&self, view: View) -> &Knowledge {
        self.known.get(&view).expect("views are made of the world's layouts")
    }

    /// The electors of the layout after this view's newest one. The members include the gateways.
    pub(super) fn electors(&self, view: View) -> ReplicaSets {
        let mut newest = self.knowledge(view).newest().expect("a view has layouts").clone();
        let gateways = (self.replicas..self.replicas + self.gateways).map(|index| Member {
            role: Role::Gateway,
            ..member(index)
        });
        newest.members.extend(gateways);
        self.protocol.electors(&newest)
    }

    /// Whether the node of this column is a replica in this layout.
    pub fn holds(&self, version: LayoutVersion, column: usize) -> bool {
        self.layouts
            .get((version.0 as usize).wrapping_sub(1))
            .is_some_and(|nodes| nodes.contains(&(column as u8)))
    }

    pub(crate) fn has_transitions(&self) -> bool {
        self.layouts.len() > 1 || matches!(self.disk_loss, DiskLoss::Unnoticed | DiskLoss::Noticed)
    }

    pub(crate) fn first_layout_state(&self) -> LayoutState {
        LayoutState {
            view: View { lo: FIRST, hi: FIRST },
            entered: FIRST,
            synced: FIRST,
            ..LayoutState::default()
        }
    }

    /// Whether an operation's current request is addressed to the replica of this column.
    pub(crate) fn is_recipient(&self, running: &Running, column: usize) -> bool {
        let view = running.view;
        let any = |from: u64, to: u64| (from..=to).any(|version| self.holds(LayoutVersion(version), column));
        match (running.audience, &running.call) {
            (Audience::One(node), _) => node == World::node(column),
            (Audience::All, Some(Call::Pull(_))) if self.has_older(view) => any(view.lo.0, view.hi.0 - 1),
            (Audience::All, _) => any(view.lo.0, view.hi.0),
        }
    }

    /// Applies epoch fencing. The replica learns any missing layout and adopts the view before it serves the request.
    pub(crate) fn enter(&self, index: usize, at: &mut Column, request_view: View, call: &Call) -> Result<(), Refusal> {
        if !self.has_transitions() {
            return Ok(());
        }
        loop {
            let admitted = self
                .protocol
                .admit(self.knowledge(at.seat.view), World::node(index), request_view);
            if matches!(call, Call::Pull(_)) && self.protocol.lacks(Flaw::PullDoesNotWedge) {
                return match admitted {
                    Err(refusal @ Refusal::Stale(_)) => Err(refusal),
                    Ok(_) | Err(Refusal::NeedLayout(_) | Refusal::NotOwner(_) | Refusal::Entering) => Ok(()),
                };
            }
            match admitted {
                Err(Refusal::NeedLayout(hi)) => self.raise(index, at, View { hi, ..at.seat.view }),
                Err(refusal) => return Err(refusal),
                Ok(admitted) => {
                    self.adopt(index, at, &admitted);
                    let direct = !matches!(call, Call::Pull(_));
                    return if direct && !self.is_open(at) {
                        Err(Refusal::Entering)
                    } else {
                        Ok(())
                    };
                }
            }
        }
    }

    fn adopt(&self, index: usize, at: &mut Column, admitted: &Admitted) {
        if admitted.raises_view() {
            self.raise(index, at, admitted.view());
        }
    }

    /// Raises a node's view. A node that enters the partition loses its former rows.
    pub(crate) fn raise(&self, index: usize, at: &mut Column, view: View) {
        at.seat.view = at.seat.view.join(view);
        let entered = self.knowledge(at.seat.view).entered(World::node(index), PARTITION);
        let entered = entered.unwrap_or(at.seat.entered);
        if entered > at.seat.entered {
            if self.entrance == Entrance::Wiped {
                at.rows.fill(Cell::default());
            }
            at.floor = Stamp::ZERO;
            at.seat.dropped = LayoutVersion::default();
        }
        at.seat.entered = entered;
    }

    /// Whether a predicate holds on a majority of the oldest active layout. If only a minority survives, one survivor
    /// is enough, because every quorum then includes all survivors.
    pub(crate) fn on_majority(&self, state: &State, holds: impl Fn(&Column) -> bool) -> bool {
        let lo = oldest_needed(state);
        let owners: Vec<usize> = (0..state.columns.len())
            .filter(|index| self.holds(lo, *index))
            .collect();
        let is_there = |index: &&usize| holds(&state.columns[**index]);
        match self.left(state, lo) {
            SurvivorLevel::Enough => owners.iter().filter(is_there).count() >= majority(owners.len()),
            SurvivorLevel::TooFew => owners
                .iter()
                .filter(|index| !state.columns[**index].dead)
                .any(|index| is_there(&index)),
            SurvivorLevel::None => true,
        }
    }

    /// The newest layout for which each node is synced.
    pub(crate) fn synced(state: &State) -> impl Fn(trellis_spec::quorum::NodeId) -> LayoutVersion + '_ {
        |node| {
            let column = (node.0 as usize)
                .checked_sub(1)
                .and_then(|index| state.columns.get(index));
            column.map_or_else(LayoutVersion::default, |column| column.seat.synced)
        }
    }

    pub(super) fn possible_with_layouts(&self, state: &State, actions: &mut Vec<Action>) {
        if !self.has_transitions() {
            return;
        }
        let decided = LayoutVersion(state.decided.into());
        if usize::from(state.decided) < self.layouts.len() && self.may_decide(state, decided) {
            actions.push(Action::Decide);
        }
        for (index, at) in state.columns.iter().enumerate().filter(|(_, at)| !at.dead) {
            let column = index as u8;
            let seat = at.seat;
            let can_learn = self.learning == Learning::Anyone || self.holds(seat.view.hi.next(), index);
            if seat.view.hi < decided && can_learn {
                actions.push(Action::Learn { column });
            }
            let knowledge = self.knowledge(seat.view);
            let synced = Self::synced(state);
            let me = World::node(index);
            for to in seat.view.lo.0 + 1..=seat.view.hi.0 {
                let certificate = self.protocol.certificate(knowledge, me, LayoutVersion(to), &synced);
                if certificate.is_some() {
                    actions.push(Action::Retire { column, to: to as u8 });
                }
            }
            let droppable =
                seat.dropped == LayoutVersion::default() && at.rows.iter().any(|cell| *cell != Cell::default());
            if droppable && self.protocol.droppable(knowledge, me, &synced).is_some() {
                actions.push(Action::Drop { column });
            }
            self.possible_losses(state, column, at, actions);
        }
        for op in 0..self.script.deeds.len() {
            let Some(running) = state.running(op).filter(|running| running.after.is_none()) else {
                continue;
            };
            for (index, at) in state.columns.iter().enumerate() {
                let first = state.columns[..index]
                    .iter()
                    .all(|before| before.seat.view != at.seat.view);
                if first && running.view.is_behind(at.seat.view) {
                    let (op, column) = (op as u8, index as u8);
                    actions.push(Action::Inform { op, column });
                }
            }
        }
    }

    fn possible_losses(&self, state: &State, column: u8, at: &Column, actions: &mut Vec<Action>) {
        let loses_disks = matches!(self.disk_loss, DiskLoss::Unnoticed | DiskLoss::Noticed);
        if loses_disks && state.lost == 0 && at.rows.iter().any(|cell| *cell != Cell::default()) {
            actions.push(Action::LoseDisk { column });
        }
        if self.snapshots != Snapshots::AfterFence && at.snapshot.is_none() {
            actions.push(Action::Snapshot { column });
        }
    }

    /// Whether the planner allows the layout after `decided`. A layout counts as retired if any node knows that it is.
    fn may_decide(&self, state: &State, decided: LayoutVersion) -> bool {
        let lo = oldest_needed(state);
        let knowledge = self.knowledge(View { lo, hi: decided });
        (0..usize::from(self.replicas))
            .filter(|column| self.holds(decided.next(), *column))
            .all(|column| self.protocol.may_enter(knowledge, World::node(column), lo))
    }

    pub(super) fn apply_to_layouts(&self, state: &mut State, action: Action) {
        match action {
            Action::Learn { column } => {
                let at = state.column(column.into());
                let hi = at.seat.view.hi.next();
                let view = View { hi, ..at.seat.view };
                self.raise(column.into(), at, view);
            }
            Action::Retire { column, to } => {
                let at = state.column(column.into());
                let lo = LayoutVersion(to.into());
                let view = View { lo, ..at.seat.view };
                self.raise(column.into(), at, view);
            }
            Action::Drop { column } => {
                let at = state.column(column.into());
                if self.entrance == Entrance::Wiped {
                    at.rows.fill(Cell::default());
                }
                at.floor = Stamp::ZERO;
                at.seat.dropped = at.seat.view.hi;
            }
            Action::Inform { op, column } => {
                let view = state.columns[usize::from(column)].seat.view;
                let op = usize::from(op);
                if let Some(view) = state.running(op).map(|running| running.view.join(view)) {
                    state.ops[op].progress = Progress::Running(self.ready(state, op, view));
                }
            }
            Action::Decide => self.decide(state),
            Action::Snapshot { column } => {
                let at = state.column(column.into());
                at.snapshot = Some(at.rows.clone());
            }
            Action::LoseDisk { column } if self.disk_loss == DiskLoss::CorruptRow => {
                self.corrupt_row(state, column.into())
            }
            Action::LoseDisk { column } => self.lose_disk(state, column.into()),
            Action::Deliver { .. }
            | Action::Serve { .. }
            | Action::Hear { .. }
            | Action::Late { .. }
            | Action::Patience { .. }
            | Action::Restamp { .. }
            | Action::GiveUp { .. }
            | Action::Flush { .. }
            | Action::Crash { .. }
            | Action::GoOn { .. }
            | Action::Report { .. }
            | Action::Forget { .. }
            | Action::ForgetOther { .. }
            | Action::Repair { .. } => {}
        }
    }

    fn lose_disk(&self, state: &mut State, column: usize) {
        state.lost += 1;
        let at = state.column(column);
        at.rows.fill(Cell::default());
        at.floor = Stamp::ZERO;
        if self.disk_loss == DiskLoss::Noticed {
            at.seat.standing = Disk::Damaged;
        }
        super::act::flush(at);
        self.abort_sync(state, column);
    }

    /// Whether a view, a promise or a ballot has decreased. That is allowed only if a node enters the partition, drops
    /// its rows, crashes or loses its disk.
    pub(crate) fn has_regressed(&self, last: &State, next: &State) -> bool {
        let loses = next.lost > last.lost || next.crashes > last.crashes;
        let fell = |(before, after): (&Arc<Column>, &Arc<Column>)| {
            let (old, new) = (before.seat, after.seat);
            let seat_fell = new.view.is_behind(old.view);
            let kept = old.entered == new.entered && old.dropped == new.dropped;
            // For a purged row, the watermark takes the place of the promise.
            let is_purged = |old: &Cell<RowValue>, new: &Cell<RowValue>| {
                *new == Cell::default() && after.floor >= old.promised.max(old.ballot())
            };
            let row_fell = |(old, new): (&Cell<RowValue>, &Cell<RowValue>)| {
                (new.promised < old.promised || new.ballot() < old.ballot()) && !is_purged(old, new)
            };
            seat_fell || old.synced > new.synced || (kept && before.rows.iter().zip(&after.rows).any(row_fell))
        };
        !loses && last.columns.iter().zip(&next.columns).any(fell)
    }
}

/// The oldest layout that no node has ever known to be retired. A node that crashes can lose that knowledge, but the
/// retirement still holds, and the election of a later layout may have relied on it.
pub fn oldest_needed(state: &State) -> LayoutVersion {
    let lo = state.columns.iter().map(|column| column.seat.view.lo);
    lo.max().unwrap_or(FIRST).max(state.ghost.oldest)
}

impl Ghost {
    pub(crate) fn record_response(&mut self, key: Key, hi: LayoutVersion, stamp: Stamp) {
        if stamp > Stamp::ZERO {
            let known = self.answered.entry((key, hi)).or_default();
            *known = stamp.max(*known);
        }
    }

    /// Records the ballot if a coordinator goes from prepare to accept, which implies promises from a quorum.
    pub(crate) fn record_request(&mut self, last: Option<&Call>, next: &Call) {
        if let (Some(Call::Row(key, Request::Prepare { ballot, .. })), Call::Row(_, Request::Accept(_))) = (last, next)
        {
            let known = self.prepared.entry(*key).or_default();
            *known = (*ballot).max(*known);
        }
    }
}

/// Whether the node of a column can reply.
pub(crate) fn can_reply(at: &Column) -> bool {
    !at.dead && at.seat.standing != Disk::Damaged
}

/// Whether the reply to such a request waits until the state that it reports is durable.
pub(crate) fn waits_for_flush(disks: Disks, is_read: bool, is_pull: bool) -> bool {
    match disks {
        Disks::Immediate => false,
        Disks::Grouped { .. } => true,
        Disks::Dirty { .. } => !is_read,
        Disks::DirtyPull { .. } => !is_pull,
    }
}
