//! The rules that a world runs: the correct protocol, or a mutant with guards removed.
//!
//! `spec` takes the choice as a type parameter. [`Protocol`] hides that parameter, so that worlds, checkers and claims
//! are compiled only once.
//!
//! A [`Flaw`] names the guard that a mutant lacks.

use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::Arc;

use trellis_spec::flaw::{Flaw, Rules, Sound};
use trellis_spec::layout::{
    self, Admitted, Certificate, Droppable, Health, Knowledge, Layout, LayoutVersion, Partition, Refusal, Sources, View,
};
use trellis_spec::peer::{StoredRow, serve_row};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{self, Request, Served};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::{self, Reports, SyncActivity};

use crate::operations::coordinator::{Coordinator, ViewChange};
use crate::operations::operation::{self, OperationSpec};
use crate::operations::sync::Syncer;
use crate::operations::value::RowValue;

/// The rules without the guards that are disabled on the current thread. One type serves all flaws, because `spec`
/// would otherwise be compiled once for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MutantRules;

thread_local! {
    static DISABLED: Cell<Flaws> = const { Cell::new(Flaws::NONE) };
}

/// A set of flaws, with one bit for each. It grows with the specification.
#[derive(Clone, Copy)]
struct Flaws([u64; Flaw::ALL.len().div_ceil(64)]);

impl Flaws {
    const NONE: Flaws = Flaws([0; _]);

    fn with(mut self, flaw: Flaw) -> Flaws {
        self.0[flaw as usize / 64] |= 1 << (flaw as usize % 64);
        self
    }

    fn contains(self, flaw: Flaw) -> bool {
        self.0[flaw as usize / 64] & 1 << (flaw as usize % 64) != 0
    }
}

impl Rules for MutantRules {
    fn has_flaw(flaw: Flaw) -> bool {
        DISABLED.get().contains(flaw)
    }
}

/// The protocol code of replicas and coordinators, under one choice of rules.
pub trait Protocol: Send + Sync {
    /// Selects these rules for the current thread. A world must call this before it runs any protocol code.
    fn activate(&self);
    /// Applies the register's rule to one row. Worlds use it only to predict whether a request would change the row.
    fn serve(&self, admitted: &Admitted, stored: &StoredRow<RowValue>, request: &Request<RowValue>)
    -> Served<RowValue>;
    /// Serves a request on an *elector*: a node that votes on the next layout.
    fn serve_elector(&self, cell: &register::Cell<RowValue>, request: &Request<RowValue>) -> Served<RowValue>;
    /// The electors of the layout that follows `newest`.
    fn electors(&self, newest: &Layout) -> ReplicaSets;
    /// Creates the coordinator of an operation, without starting it.
    fn coordinator(&self, spec: &OperationSpec, sets: ReplicaSets) -> Box<dyn Coordinator>;
    /// Creates the sync of a new owner, without starting it.
    fn syncer(&self, change: ViewChange) -> Box<dyn Coordinator>;
    /// Whether a row makes its part of the digest differ from every other node's, so that a comparison cannot skip it.
    fn is_set_apart(&self, cell: &register::Cell<RowValue>) -> bool;
    /// Checks a request's view on a replica, which rejects outdated views.
    fn admit(&self, knowledge: &Knowledge, node: NodeId, request_view: View) -> Result<Admitted, Refusal>;
    /// The replica sets in which a phase needs majorities, under the view of `knowledge`.
    fn sets(&self, knowledge: &Knowledge) -> ReplicaSets;
    /// The nodes from which a new owner pulls.
    fn sources(&self, knowledge: &Knowledge, node: NodeId, health: Health) -> Sources;
    /// The proof that a node may treat `lo` as the oldest active layout, if there is one.
    fn certificate(
        &self,
        knowledge: &Knowledge,
        node: NodeId,
        lo: LayoutVersion,
        synced: &dyn Fn(NodeId) -> LayoutVersion,
    ) -> Option<Certificate>;
    /// The proof that a node may drop its rows, if there is one.
    fn droppable(
        &self,
        knowledge: &Knowledge,
        node: NodeId,
        synced: &dyn Fn(NodeId) -> LayoutVersion,
    ) -> Option<Droppable>;
    /// Whether a node may be in the next layout.
    fn may_enter(&self, knowledge: &Knowledge, node: NodeId, lo: LayoutVersion) -> bool;
    /// Whether a node serves the partition that it has entered.
    fn is_open(&self, entered: LayoutVersion, synced: LayoutVersion, raised: LayoutVersion) -> bool;
    /// Whether a node may purge tombstones on the basis of the ballots that replicas reported under `view`.
    fn may_forget(&self, knowledge: &Knowledge, node: NodeId, view: View, sync_activity: SyncActivity) -> bool;
    /// Whether the reports allow a tombstone to be purged.
    fn allow(&self, reports: &Reports, tombstone: Stamp) -> bool;
    /// The purge watermark after purging a tombstone; `None` if the row cannot be purged.
    fn watermark_after_purge(
        &self,
        cell: &register::Cell<RowValue>,
        watermark: Stamp,
        tombstone: Stamp,
    ) -> Option<Stamp>;
    /// Whether this guard is disabled. Worlds use it for guards that belong to the driver rather than to `spec`.
    fn has_flaw(&self, flaw: Flaw) -> bool;
    /// The same rules, with this guard disabled as well.
    fn without_guard(&self, flaw: Flaw) -> Arc<dyn Protocol>;
}

/// The only partition of a world.
pub const PARTITION: Partition = Partition(0);

/// The implementation of [`Protocol`] for the rules `R`.
struct ProtocolWith<R> {
    disabled: Flaws,
    rules: PhantomData<R>,
}

impl<R: Rules + Send + Sync + 'static> Protocol for ProtocolWith<R> {
    fn activate(&self) {
        DISABLED.set(self.disabled);
    }

    fn serve(
        &self,
        admitted: &Admitted,
        stored: &StoredRow<RowValue>,
        request: &Request<RowValue>,
    ) -> Served<RowValue> {
        serve_row::<RowValue, R>(admitted, stored, u64::MAX, 0, request)
    }

    fn serve_elector(&self, cell: &register::Cell<RowValue>, request: &Request<RowValue>) -> Served<RowValue> {
        layout::serve_elector::<RowValue, R>(cell, request)
    }

    fn electors(&self, newest: &Layout) -> ReplicaSets {
        layout::electors::<R>(newest)
    }

    fn coordinator(&self, spec: &OperationSpec, sets: ReplicaSets) -> Box<dyn Coordinator> {
        operation::coordinator::<R>(spec, sets)
    }

    fn syncer(&self, change: ViewChange) -> Box<dyn Coordinator> {
        Box::new(Syncer::<R>::new(change))
    }

    fn is_set_apart(&self, cell: &register::Cell<RowValue>) -> bool {
        layout::needs_settling::<RowValue, R>(cell)
    }

    fn admit(&self, knowledge: &Knowledge, node: NodeId, request_view: View) -> Result<Admitted, Refusal> {
        knowledge.admit::<R>(node, PARTITION, request_view)
    }

    fn sets(&self, knowledge: &Knowledge) -> ReplicaSets {
        knowledge.replica_sets::<R>(PARTITION, knowledge.view(PARTITION))
    }

    fn sources(&self, knowledge: &Knowledge, node: NodeId, health: Health) -> Sources {
        Sources::of::<R>(knowledge, node, PARTITION, health)
    }

    fn certificate(
        &self,
        knowledge: &Knowledge,
        node: NodeId,
        lo: LayoutVersion,
        synced: &dyn Fn(NodeId) -> LayoutVersion,
    ) -> Option<Certificate> {
        Certificate::of::<R>(knowledge, node, PARTITION, lo, synced)
    }

    fn droppable(
        &self,
        knowledge: &Knowledge,
        node: NodeId,
        synced: &dyn Fn(NodeId) -> LayoutVersion,
    ) -> Option<Droppable> {
        Droppable::of::<R>(knowledge, node, PARTITION, synced)
    }

    fn may_enter(&self, knowledge: &Knowledge, node: NodeId, lo: LayoutVersion) -> bool {
        layout::may_enter::<R>(knowledge, node, PARTITION, lo)
    }

    fn is_open(&self, entered: LayoutVersion, synced: LayoutVersion, raised: LayoutVersion) -> bool {
        layout::is_open::<R>(entered, synced, raised)
    }

    fn may_forget(&self, knowledge: &Knowledge, node: NodeId, view: View, sync_activity: SyncActivity) -> bool {
        tombstone::may_purge::<R>(knowledge, node, PARTITION, view, sync_activity)
    }

    fn allow(&self, reports: &Reports, ballot: Stamp) -> bool {
        reports.allow::<R>(ballot)
    }

    fn watermark_after_purge(&self, cell: &register::Cell<RowValue>, watermark: Stamp, ballot: Stamp) -> Option<Stamp> {
        tombstone::watermark_after_purge::<RowValue, R>(cell, watermark, ballot)
    }

    fn has_flaw(&self, flaw: Flaw) -> bool {
        R::has_flaw(flaw)
    }

    fn without_guard(&self, flaw: Flaw) -> Arc<dyn Protocol> {
        Arc::new(ProtocolWith { disabled: self.disabled.with(flaw), rules: PhantomData::<MutantRules> })
    }
}

/// The correct rules, with all guards.
pub fn sound() -> Arc<dyn Protocol> {
    Arc::new(ProtocolWith { disabled: Flaws::NONE, rules: PhantomData::<Sound> })
}

/// The rules without the guard that `flaw` names.
pub fn without(flaw: Flaw) -> Arc<dyn Protocol> {
    sound().without_guard(flaw)
}

/// Selects the rules for the current thread: the correct ones, or those without `missing_guard`. A world must call this
/// before it runs any protocol code.
pub(crate) fn select_rules(missing_guard: Option<Flaw>) {
    missing_guard.map_or_else(sound, without).activate();
}

/// Every flaw, in the order of the specification.
pub const FLAWS: &[Flaw] = Flaw::ALL;
