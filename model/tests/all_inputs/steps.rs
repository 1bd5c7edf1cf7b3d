//! Runs every step of a row, checks what happens to the values, and reduces the step to its stamps.

use std::collections::BTreeSet;

use crate::flaw::Rules;
use crate::register::cell::{Accepted, Cell, Content, Copied};
use crate::register::message::{Fetch, Purpose, Reply, Request};
use crate::stamp::{Access, Payload, RANK_MAX, Stamp, opaque, sealed};

/// The ranks of a row's stamps. The ballot of an empty row is zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    pub is_empty: bool,
    pub ballot: u64,
    pub promised: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Step {
    pub before: Row,
    pub watermark: u64,
    /// The stamp in the request.
    pub offered: u64,
    /// The abstract action that must explain the change, if there is one.
    pub action: Option<&'static str>,
    pub after: Row,
    /// The stamp that a coordinator counts this reply for.
    pub shown: Option<u64>,
    /// The watermark that the reply reports with a promise.
    pub promise: Option<u64>,
}

impl Row {
    fn of(cell: &Cell<Payload>) -> Row {
        Row {
            is_empty: cell.accepted.is_none(),
            ballot: rank_of(cell.accepted.as_ref()),
            promised: cell.promised.rank(),
        }
    }

    /// Holds for a new row, and every step preserves it.
    pub fn is_valid(self) -> bool {
        self.ballot <= self.promised && self.is_empty == (self.ballot == 0)
    }
}

fn rank_of(value: Option<&Accepted<Payload>>) -> u64 {
    value.map_or(0, |value| value.ballot.rank())
}

/// Every shape of a value. `id` distinguishes the parts that a step must only copy.
fn values(id: u8, ops: &'static [u8]) -> impl Iterator<Item = Accepted<Payload>> {
    let base = opaque(trellis_spec::stamp::Stamp::new(99, id.into()), Access::Nothing);
    let live = Content::Value(opaque((id, false), Access::Nothing));
    let shapes = [None, Some(base)].map(|base| [(base, live.clone()), (base, Content::Tombstone)]);
    shapes.into_iter().flatten().flat_map(move |(base, content)| {
        let value = move |rank, op| Accepted {
            ballot: Stamp::of_rank(rank),
            op: opaque(op, Access::Equality),
            base,
            content: content.clone(),
        };
        let pairs = (0..=RANK_MAX).flat_map(move |rank| ops.iter().map(move |op| (rank, *op)));
        pairs.map(move |(rank, op)| value(rank, op))
    })
}

fn cells() -> impl Iterator<Item = Cell<Payload>> {
    let held = values(0, &[0]).map(Some).chain([None]);
    let cells = held.flat_map(|held| (0..=RANK_MAX).map(move |rank| (Stamp::of_rank(rank), held.clone())));
    let cells = cells.map(|(promised, accepted)| Cell { promised, accepted });
    cells.filter(|cell| Row::of(cell).is_valid())
}

/// All steps, up to the order of their stamps.
pub fn all<R: Rules>() -> BTreeSet<Step> {
    let mut steps = BTreeSet::new();
    for (cell, watermark) in cells().flat_map(|cell| (0..=RANK_MAX).map(move |watermark| (cell.clone(), watermark))) {
        for new in values(1, &[0, 1]) {
            let before = Row::of(&cell);
            let ballot = new.ballot;
            let unchanged = Step {
                before,
                watermark,
                offered: ballot.rank(),
                action: None,
                after: before,
                shown: None,
                promise: None,
            };
            let reads = [Fetch::Metadata, Fetch::Full].map(Request::Read);
            let prepares = [Purpose::Propose, Purpose::Settle].map(|purpose| Request::Prepare { ballot, purpose });
            let proposals = [Request::Write, Request::WriteBack, Request::Accept].map(|kind| kind(new.clone()));
            let requests = reads.into_iter().chain(prepares).chain(proposals);
            steps.extend(requests.map(|request| serve::<R>(&cell, &request, unchanged)));
            steps.insert(copy::<R>(&cell, &new, unchanged));
        }
    }
    steps
}

fn serve<R: Rules>(cell: &Cell<Payload>, request: &Request<Payload>, mut step: Step) -> Step {
    let watermark = Stamp::of_rank(step.watermark);
    let served = sealed(|| cell.serve::<R>(watermark, request));
    let after = served.changed.as_ref().unwrap_or(cell);
    // The row that a mutant leaves can be invalid, which the replay reports.
    if Row::of(after).is_valid() && served.changed.is_some() {
        let repeated = sealed(|| after.serve::<R>(watermark, request));
        assert_eq!(repeated.changed, None, "a repeated request changes nothing");
    }
    let mut expected = cell.accepted.as_ref();
    step.after = Row::of(after);
    match (request, &served.reply) {
        (Request::Read(fetch), Reply::Row { accepted }) => {
            let mut value = cell.accepted.clone();
            if let (Fetch::Metadata, Some(Accepted { content: Content::Value(payload), .. })) = (fetch, &mut value) {
                *payload = opaque((0, true), Access::Nothing);
            }
            assert_eq!(*accepted, value, "a read returns the stored value");
            step.shown = Some(rank_of(accepted.as_ref()));
        }
        (Request::Prepare { .. }, Reply::Promise { accepted, watermark }) => {
            assert_eq!(*accepted, cell.accepted, "a promise returns the stored value");
            (step.action, step.shown) = (Some("promise"), Some(rank_of(accepted.as_ref())));
            step.promise = Some(watermark.rank());
        }
        (Request::Write(new) | Request::WriteBack(new) | Request::Accept(new), Reply::Accept) => {
            if served.changed.is_some() {
                (step.action, expected) = (Some("take"), Some(new));
            }
            assert_eq!(expected.map(|value| value.op), Some(new.op), "the row holds the acknowledged operation");
            step.shown = Some(step.offered);
        }
        // A replica that rejected everything would be safe too, so the reason is checked.
        (_, Reply::Nack { seen }) if !matches!(request, Request::Read(_)) => {
            let Row { is_empty, ballot, promised } = step.before;
            let held = if is_empty { step.watermark } else { ballot };
            let passes_own_promise = matches!(request, Request::WriteBack(_) | Request::Accept(_));
            let is_outbid = step.offered < promised || (step.offered == promised && !passes_own_promise);
            assert!(step.offered <= held || is_outbid, "a needless rejection: {step:?}");
            assert_eq!(seen.rank(), promised.max(held), "a retry above `seen` succeeds");
        }
        (request, reply) => panic!("{reply:?} is no reply to {request:?}"),
    }
    assert_eq!(after.accepted.as_ref(), expected, "only an accepted value is stored, and it is stored unchanged");
    step
}

fn copy<R: Rules>(cell: &Cell<Payload>, new: &Accepted<Payload>, mut step: Step) -> Step {
    match sealed(|| cell.copy::<R>(new)) {
        Copied::Held => assert!(step.offered <= step.before.ballot, "a sync relies on this: {step:?}"),
        Copied::Promised(seen) => assert!(step.offered < seen.rank() && seen == cell.promised, "{step:?}"),
        Copied::Taken(after) => {
            assert_eq!(after.accepted.as_ref(), Some(new));
            (step.action, step.after) = (Some("copy"), Row::of(&after));
        }
    }
    step
}

/// The result is a maximum in both components, so merging is commutative, associative and idempotent.
#[test]
fn merge_keeps_the_newest_value_and_the_highest_promise() {
    for (cell, new) in cells().flat_map(|cell| values(1, &[0, 1]).map(move |new| (cell.clone(), new))) {
        let expected = (rank_of(cell.accepted.as_ref()) < new.ballot.rank())
            .then(|| Cell { promised: cell.promised.max(new.ballot), accepted: Some(new.clone()) });
        assert_eq!(sealed(|| cell.merge(&new)), expected.map_or(Copied::Held, Copied::Taken));
    }
}
