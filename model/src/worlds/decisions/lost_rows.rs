//! One row with an inline body, which is corrupt on so many replicas that it may have to be declared lost.
//!
//! Two writes reach the replicas one by one. A survey with its consequence, a read and the settling of the row are one
//! step each, during which any one replica can be silent.
//!
//! Requests between a survey and its consequence, and deletes of a lost row, are not modelled. The protocol has these
//! limits, each of which needs faults on two of three replicas:
//!
//! - If the intact replicas are no quorum but one of them has a value, a corrupt head blocks the row until it is
//!   overwritten or a layout is forced.
//! - If the intact replicas are no quorum, the corrupt body of a write that is known to have failed blocks the row
//!   until it is overwritten or deleted, because declaring the body lost would replace an intact value.
//! - If a removed replica is offline or another head is corrupt, a failed write can be indistinguishable from an
//!   acknowledged one. Its lost body then replaces the intact older value.
//! - A removed replica that returns with an intact head keeps it behind the placeholder. If every quorum includes that
//!   replica, the row blocks the layout change until it is overwritten or deleted.
//!
//! The prefix of a script has an `x` for each corruption. The replicas are ABC, or AB with `2`. With `r`, the operator has
//! replaced C with D, and with `f`, that layout is forced.
//!
//! | Letter | Actor |
//! |---|---|
//! | `W` | Delivers one of the writes to a replica of the first layout. |
//! | `X` | Corrupts the body or the head on a replica. |
//! | `L` | A corrupt replica surveys the others, and restores its body or declares a loss. |
//! | `S` | Settles the row, once. |
//! | `R` | Checks what a read, a listing or settling would return now, and that surveys would unblock the row. |

mod probes;

use std::collections::BTreeMap;

use trellis_spec::gate::GateState;
use trellis_spec::quorum::{NodeId, ReplicaSets, majority};
use trellis_spec::register::corrupt::{raised_ceiling, restores, substitute};
use trellis_spec::register::loss::{self, Holding, Loss, Survey, promised_ceiling, promises};
use trellis_spec::register::{
    Accepted, Attempt, Audience, Cell, Content, Fetch, OpId, Purpose, Read, ReadOutcome, Reply, Request, Settle,
    SettleOutcome, Step, may_settle_instead,
};
use trellis_spec::replica::{self, Operation};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{RowId, VersionId};

use super::{Action, Findings, System};
use crate::operations::value::{Body, OpIndex, RowValue, writer};
use crate::worlds::key_store::{leaving_replica, single_layout};
use crate::worlds::row_store::RowStore;
use crate::worlds::rules::MutantRules;

const NOT_OLDER: &str = "an acknowledged row is not read as absent or older without a force";
const NO_COPY: &str = "a value is declared lost only if no remaining replica has it";
const KEEPS_CHOSEN: &str = "a write that is known to have failed does not replace an intact value";
const KEEPS_BODY: &str = "settling a head keeps the intact bodies of its value";
const KEEPS_HEAD: &str = "a placeholder does not replace the intact head of a removed replica";
const NO_HEAD: &str = "a placeholder is stored only if no remaining replica has an intact head";
const UNBLOCKS: &str = "after the surveys, the row can be settled unless that needs an operator";
const FENCES: &str = "no older write succeeds after a survey has led to a placeholder";
const BODY_LOST: &str = "a body is declared lost";
const ROW_LOST: &str = "a placeholder replaces a row";
const RESTORED: &str = "a body is restored from another replica";
const SETTLED_LOST: &str = "a head is settled without its body";

/// The replicas of the first layout are among A, B and C.
const OLD_NODES: usize = 3;
/// The replica that the operator can remove.
const C: usize = 2;
/// The writer of a placeholder. Reading it fails, so it counts as newer than both writes.
const PLACEHOLDER: OpIndex = OpIndex(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Damage {
    Body,
    /// Only this ceiling is left.
    Head(Stamp),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Replica {
    cell: Cell<RowValue>,
    /// The corruption that is neither repaired nor declared lost.
    damage: Option<Damage>,
    /// Whether the operator has removed the replica.
    is_leaving: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Row {
    replicas: Vec<Replica>,
    is_forced: bool,
    corruptions_left: usize,
    is_settled: bool,
    /// The replicas that have accepted each unacknowledged write, as a bit set.
    votes: [u8; 2],
    /// The newest write that was acknowledged or settled.
    acknowledged: Option<OpIndex>,
    /// Whether the row has reverted under a force.
    may_be_older: bool,
}

fn id(node: usize) -> NodeId {
    NodeId(node as u64)
}

fn object(op: OpIndex, ballot: Stamp, body: Body) -> Accepted<RowValue> {
    Accepted {
        ballot,
        op: match op {
            PLACEHOLDER => loss::PLACEHOLDER,
            _ => OpId([op.0 + 1; 16]),
        },
        base: None,
        content: Content::Value(RowValue::Object(op, body)),
    }
}

impl Replica {
    fn ceiling(&self) -> Option<Stamp> {
        match self.damage? {
            Damage::Head(ceiling) => Some(ceiling),
            Damage::Body => None,
        }
    }

    fn is_bodiless(&self) -> bool {
        (self.cell.accepted.as_ref()).is_some_and(|value| !value.content.is_whole())
    }

    /// Whether the head of a client's write is intact here.
    fn has_head(&self) -> bool {
        writer(self.cell.accepted.as_ref()).is_some_and(|write| write != PLACEHOLDER)
    }

    /// The write whose body is intact here.
    fn intact_write(&self) -> Option<OpIndex> {
        writer(self.cell.accepted.as_ref()).filter(|_| !self.is_bodiless())
    }

    fn serve(&mut self, request: &Request<RowValue>) -> Option<Reply<RowValue>> {
        let store = RowStore {
            corrupt_ceiling: self.ceiling(),
            has_corrupt_body: self.is_bodiless(),
            is_sole_replica: self.is_bodiless() && self.damage.is_none(),
            ..RowStore::new(&self.cell, GateState::default())
        };
        let fencing = if self.is_leaving { leaving_replica() } else { single_layout() };
        let served = store.serve::<MutantRules>(fencing, Operation::Row(request)).ok()?;
        for change in served.transaction.iter().flat_map(|transaction| transaction.changes.as_slice()) {
            let before = std::mem::replace(&mut self.cell, change.after.clone());
            self.damage = None;
            self.restore_body(before.accepted.as_ref());
        }
        let replica::Reply::Row(reply, _) = served.reply else {
            unreachable!("the request is for a single row");
        };
        Some(reply)
    }

    fn restore_body(&mut self, offered: Option<&Accepted<RowValue>>) -> Option<()> {
        let head = self.cell.accepted.as_mut()?;
        let offered = offered?;
        restores(head, offered).then_some(())?;
        (head.content, self.damage) = (offered.content.clone(), None);
        Some(())
    }

    fn corrupt(&mut self, is_head: bool) -> Option<&'static str> {
        self.intact_write()?;
        if is_head {
            let ceiling = raised_ceiling(Stamp::ZERO, &self.cell, 0)?;
            (self.cell, self.damage) = (substitute::<_, MutantRules>(ceiling), Some(Damage::Head(ceiling)));
            return Some("corrupt a head");
        }
        self.cell.accepted = self.cell.accepted.take().map(Accepted::into_head);
        self.damage = Some(Damage::Body);
        Some("corrupt a body")
    }

    /// The reply to a survey.
    fn holding(&mut self, request: &Request<RowValue>) -> Holding<RowValue> {
        if let Some((ceiling, promised)) = self.ceiling().zip(promised_ceiling::<_, MutantRules>(request)) {
            self.damage = Some(Damage::Head(ceiling.max(promised)));
        }
        match (self.serve(request), self.cell.accepted.clone()) {
            (Some(Reply::Row { .. } | Reply::Promise { .. }), value) => Holding::Intact(value),
            (None, Some(head)) if *request == Request::Read(Fetch::Full) => Holding::Bodiless(head),
            _ => Holding::Corrupt,
        }
    }
}

impl Row {
    fn has_removed_c(&self) -> bool {
        self.replicas.len() > OLD_NODES
    }

    fn old_nodes(&self) -> usize {
        self.replicas.len().min(OLD_NODES)
    }

    fn sets(&self) -> ReplicaSets {
        let mut sets = vec![(0..self.old_nodes()).map(id).collect()];
        sets.extend(self.has_removed_c().then(|| self.without(Some(C)).map(id).collect()));
        ReplicaSets::new(sets)
    }

    fn without(&self, silent: Option<usize>) -> impl Iterator<Item = usize> + use<> {
        (0..self.replicas.len()).filter(move |node| Some(*node) != silent)
    }

    fn copies(&self, write: Option<OpIndex>, silent: Option<usize>) -> usize {
        let has_copy = |node: &usize| write.is_some() && self.replicas[*node].intact_write() == write;
        self.without(silent).filter(has_copy).count()
    }

    fn write(&mut self, index: usize, node: usize) -> Option<&'static str> {
        let op = OpIndex(index as u8);
        let value = object(op, Stamp::new(10 * (index as u64 + 1), 1), Body::Here);
        (self.replicas.get_mut(node)?.serve(&Request::Write(value))? == Reply::Accept).then_some(())?;
        self.votes[index] |= 1 << node;
        let is_acknowledged = self.votes[index].count_ones() as usize >= majority(self.old_nodes());
        self.acknowledge(is_acknowledged.then_some(op));
        Some(["deliver the first write", "deliver the second write"][index])
    }

    fn acknowledge(&mut self, write: Option<OpIndex>) {
        self.acknowledged = self.acknowledged.max(write.filter(|write| *write != PLACEHOLDER));
        if let Some(newest) = self.acknowledged {
            self.votes[..=usize::from(newest.0)].fill(0);
        }
    }

    /// The silent replica, if the operator has removed it.
    fn departed(&self, silent: Option<usize>) -> Option<usize> {
        silent.filter(|silent| *silent == C && self.has_removed_c())
    }

    fn decide(
        &mut self,
        head: Option<&Accepted<RowValue>>,
        request: &Request<RowValue>,
        silent: Option<usize>,
    ) -> Option<Loss> {
        let mut query = |request| -> BTreeMap<_, _> {
            let nodes = self.without(silent);
            nodes.map(|node| (id(node), self.replicas[node].holding(request))).collect()
        };
        let replies = if matches!(request, Request::Prepare { .. }) {
            promises::<_, MutantRules>(&query(&Request::Read(Fetch::Metadata)), query(request))
        } else {
            query(request)
        };
        let survey = Survey {
            sets: &self.sets(),
            remaining: &Vec::from_iter(self.without(self.departed(silent)).map(id)),
            replies: &replies,
        };
        let may_revert = loss::may_revert::<MutantRules>(Some(RowId::Version(VersionId::Null)), self.is_forced);
        match head {
            Some(head) => survey.loss_of_body::<MutantRules>(head),
            None => survey.loss_of_head::<MutantRules>(true, may_revert),
        }
    }

    fn survey(&mut self, node: usize, silent: Option<usize>, findings: &mut Findings) -> Option<&'static str> {
        self.replicas.get(node)?.damage.filter(|_| silent != Some(node))?;
        let head = self.replicas[node].cell.accepted.clone();
        let departed = self.departed(silent);
        // The ceilings of other replicas are unknown.
        let known = self.without(silent).filter(|other| *other == node || self.replicas[*other].ceiling().is_none());
        let highest = known.map(|other| self.replicas[other].cell.promised.time).max()?;
        let ballot = Stamp::new(highest + 1, node as u64);
        let request = if head.is_some() {
            Request::Read(Fetch::Full)
        } else {
            self.decide(None, &Request::Read(Fetch::Metadata), silent)?;
            let purpose = Purpose::Settle;
            Request::Prepare { ballot, purpose }
        };
        let loss = self.decide(head.as_ref(), &request, silent);
        let Some(loss) = loss else {
            self.without(silent).find_map(|other| {
                let offered = self.replicas[other].cell.accepted.clone();
                self.replicas[node].restore_body(offered.as_ref())
            })?;
            findings.witness(RESTORED, true);
            return Some("restore a body");
        };
        self.replicas[node].damage = None;
        Some(match loss {
            Loss::Body => {
                findings.require(NO_COPY, self.copies(writer(head.as_ref()), departed) == 0);
                let displaces = writer(head.as_ref()) > self.acknowledged && self.copies(self.acknowledged, None) > 0;
                let is_unknown = departed.is_some() || self.replicas.iter().any(|replica| replica.ceiling().is_some());
                let ballot = self.replicas[node].cell.ballot();
                let is_superseded = self.replicas.iter().any(|replica| replica.cell.ballot() > ballot);
                findings.require(KEEPS_CHOSEN, !displaces || is_superseded || is_unknown);
                findings.witness(BODY_LOST, true);
                "declare a body lost"
            }
            Loss::Row => {
                findings.require(NO_COPY, self.copies(self.acknowledged, departed) == 0);
                let has_head = self.without(departed).any(|other| self.replicas[other].has_head());
                findings.require(NO_HEAD, !has_head);
                findings.witness(ROW_LOST, true);
                self.replicas[node].cell =
                    Cell { promised: ballot, accepted: Some(object(PLACEHOLDER, ballot, Body::Detached)) };
                "store a placeholder"
            }
            Loss::Revert => {
                self.may_be_older |= self.is_forced;
                "revert to the other replicas"
            }
        })
    }

    /// Runs an attempt without contention. Returns `None` if it lacks a quorum. With `skips_fetch`, the read of a head
    /// settles the row instead of fetching its body.
    fn run<A: Attempt<RowValue>>(
        &mut self,
        mut attempt: A,
        silent: Option<usize>,
        skips_fetch: bool,
    ) -> Option<A::Outcome> {
        let stamp = Stamp::new(if self.is_settled { 200 } else { 100 }, 1);
        let mut step = attempt.start(stamp);
        loop {
            step = match step {
                Step::Done(outcome) => return Some(outcome),
                Step::Ask(ask) if may_settle_instead(skips_fetch, ask.audience) => attempt.again(stamp),
                Step::Wait => Some(attempt.on_straggler_timeout()).filter(|step| !matches!(step, Step::Wait))?,
                Step::Again { above } => attempt.again(Some(stamp).filter(|stamp| *stamp > above)?),
                Step::Ask(ask) => {
                    let mut next = Step::Wait;
                    let is_recipient = |node: &usize| [Audience::All, Audience::One(id(*node))].contains(&ask.audience);
                    for node in self.without(silent).filter(is_recipient) {
                        if let (Some(reply), Step::Wait) = (self.replicas[node].serve(&ask.request), &next) {
                            next = attempt.on_reply(ask.round, id(node), reply);
                        }
                    }
                    next
                }
            };
        }
    }

    fn check_result(&self, value: Option<&Accepted<RowValue>>, findings: &mut Findings) {
        findings.require(NOT_OLDER, writer(value) >= self.acknowledged || self.may_be_older);
    }

    fn settle(&mut self, silent: Option<usize>, findings: &mut Findings) -> Option<Accepted<RowValue>> {
        let before = self.clone();
        let SettleOutcome::Settled(value) = self.run(Settle::<_, MutantRules>::new(self.sets(), 0), silent, false)?
        else {
            return None;
        };
        let write = writer(Some(&value));
        self.check_result(Some(&value), findings);
        findings.require(KEEPS_BODY, self.copies(write, None) >= before.copies(write, None));
        let keeps_head = |(old, new): (&Replica, &Replica)| {
            !(old.is_leaving && old.has_head()) || writer(new.cell.accepted.as_ref()) != Some(PLACEHOLDER)
        };
        findings.require(KEEPS_HEAD, before.replicas.iter().zip(&self.replicas).all(keeps_head));
        self.acknowledge(write);
        self.is_settled = true;
        Some(value)
    }

    fn probe(&self, silent: Option<usize>, findings: &mut Findings) {
        for skips_fetch in [false, true] {
            let read = Read::<_, MutantRules>::new(self.sets(), Fetch::Metadata);
            if let Some(ReadOutcome::Found(value)) = self.clone().run(read, silent, skips_fetch) {
                self.check_result(value.as_ref(), findings);
            }
        }
        self.probe_listings(silent, findings);
        self.probe_full_disks(silent, findings);
        let have_all_replied = silent == self.departed(silent);
        if self.clone().settle(silent, findings).is_some() || !have_all_replied {
            return;
        }
        let mut row = self.clone();
        for node in (0..OLD_NODES).chain(0..OLD_NODES) {
            row.survey(node, silent, &mut Findings::default());
        }
        let is_unblocked = row.needs_operator(silent) || row.settle(silent, &mut Findings::default()).is_some();
        findings.require(UNBLOCKS, is_unblocked);
    }

    /// Whether giving up a corrupt head would expose another value, or giving up the body of a failed write would replace one.
    fn needs_operator(&self, silent: Option<usize>) -> bool {
        let replicas = || self.without(silent).map(|node| &self.replicas[node]);
        let write = |replica: &Replica| writer(replica.cell.accepted.as_ref());
        let has_value = |replica: &Replica| replica.cell.accepted.is_some() && write(replica) != Some(PLACEHOLDER);
        replicas().any(|corrupt| match corrupt.damage {
            Some(Damage::Head(_)) => !self.is_forced && replicas().any(has_value),
            Some(Damage::Body) => {
                write(corrupt) > self.acknowledged && replicas().any(|other| other.intact_write().is_some())
            }
            None => false,
        })
    }
}

impl System for Row {
    const INVARIANTS: &[&str] = &[NOT_OLDER, NO_COPY, NO_HEAD, KEEPS_CHOSEN, KEEPS_BODY, KEEPS_HEAD, UNBLOCKS, FENCES];
    const WITNESSES: &[&str] = &[BODY_LOST, ROW_LOST, RESTORED, SETTLED_LOST];

    fn new(initial: &str, _: usize) -> Self {
        let nodes = OLD_NODES + usize::from(initial.contains('r')) - usize::from(initial.contains('2'));
        let replica = |node| Replica { is_leaving: node == C && initial.contains('r'), ..Replica::default() };
        Row {
            replicas: (0..nodes).map(replica).collect(),
            is_forced: initial.contains('f'),
            corruptions_left: initial.matches('x').count(),
            is_settled: false,
            votes: [0; 2],
            acknowledged: None,
            may_be_older: false,
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'W' => ("writers", 2 * OLD_NODES),
            'X' => ("disks", 2 * OLD_NODES),
            'L' => ("repair", (OLD_NODES + 1) * OLD_NODES),
            'S' => ("settler", OLD_NODES + 1),
            _ => ("reader", OLD_NODES + 1),
        }
    }

    fn step(&mut self, letter: char, Action { choice, .. }: Action, findings: &mut Findings) -> Option<&'static str> {
        let variant = choice / OLD_NODES;
        let node = choice % OLD_NODES;
        match letter {
            'W' => self.write(variant, node),
            'X' => {
                self.corruptions_left = self.corruptions_left.checked_sub(1)?;
                self.replicas.get_mut(node)?.corrupt(variant == 1)
            }
            'L' => self.survey(node, variant.checked_sub(1), findings),
            'S' if !self.is_settled => {
                let value = self.settle(choice.checked_sub(1), findings)?;
                findings.witness(SETTLED_LOST, !value.content.is_whole());
                Some("settle the row")
            }
            'R' => {
                self.probe(choice.checked_sub(1), findings);
                findings.violated.map(|_| "read, list, repair or settle the row")
            }
            _ => None,
        }
    }

    fn facts(&self) -> Vec<String> {
        let describe =
            |(replica, name): (&Replica, char)| match (writer(replica.cell.accepted.as_ref()), replica.damage) {
                (None, Some(_)) => format!("{name} has a corrupt head"),
                (None, None) => format!("{name} has no object"),
                (Some(PLACEHOLDER), _) => format!("{name} has a placeholder"),
                (Some(write), Some(_)) => format!("{name} has {write:?} with a corrupt body"),
                (Some(write), None) if replica.is_bodiless() => format!("{name} has {write:?} with a lost body"),
                (Some(write), None) => format!("{name} has {write:?}"),
            };
        let acknowledged = self.acknowledged.map(|write| format!("{write:?} is acknowledged"));
        self.replicas.iter().zip('A'..).map(describe).chain(acknowledged).collect()
    }
}
