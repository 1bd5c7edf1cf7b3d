//! Descriptions of the input and the outcome of the [replica's step](trellis_spec::replica).
//!
//! A key is *marked* if its current row disagrees with its version rows.

use trellis_spec::register::Cell;
use trellis_spec::replica::{Adoption, Interruption, Outcome, Rejection, Reply, RowRef};
use trellis_spec::trace::{Load, RecordedOperation, ReplicaRecord, ValueRef, Values};
use trellis_spec::version::{self, Response, RowId, Version, VersionId};

use crate::trace::describe::{self, Describer, ValueNames};

/// Describes the versions in requests and responses.
struct Versions<'a>(&'a Values);

impl ValueNames for Versions<'_> {
    type Name = Version<ValueRef>;

    fn name(&self, version: &Version<ValueRef>) -> String {
        let body = version.body.object().map(|object| self.0.name(object));
        let stamp = describe::stamp(version.stamp);
        let body = body.unwrap_or("a delete marker".into());
        format!("version {stamp} ({body}, revision {})", version.revision)
    }
}

fn row(row: RowRef) -> String {
    match row {
        RowRef::Target => "the row".to_owned(),
        RowRef::OfKey(RowId::Current) => "the current row".to_owned(),
        RowRef::OfKey(RowId::Version(VersionId::Null)) => "the null version".to_owned(),
        RowRef::OfKey(RowId::Version(VersionId::Stamped(stamp))) => format!("version {}", describe::stamp(stamp)),
    }
}

/// Describes the request of a step, and the state that it loaded.
pub(super) fn describe_input(record: &ReplicaRecord) -> String {
    let rows = Describer(&record.values);
    let versions = Versions(&record.values);
    let mut parts = vec![match &record.operation {
        RecordedOperation::Enter => "enter a shard".to_owned(),
        RecordedOperation::Row(request) => rows.request(request),
        RecordedOperation::Key(_, version::Request::Scan(_)) => "scan the versions".to_owned(),
        RecordedOperation::Key(_, version::Request::Row(id, request)) => {
            format!("for {}: {}", row(RowRef::OfKey(*id)), Describer(&versions).request(request))
        }
        RecordedOperation::Report(fetch) => format!("local read ({fetch:?})"),
        RecordedOperation::Copy(value, _) => format!("copy {}", rows.accepted_value(value)),
    }];
    parts.push(format!("under {}", describe::view(record.fencing.view)));
    parts.extend((record.header.iter()).map(|header| format!("under fence {}", header.fence.version)));
    for load in &record.loads {
        if let Load::Row(id, _, cell) = load {
            let cell = cell.as_ref().map_or("unreadable".to_owned(), |cell| rows.cell(cell));
            parts.push(format!("{}: {cell}", row(*id)));
        } else if let Load::Gate(_, Ok(gate)) = load {
            parts.push(format!("gate {:?}", gate.gate));
        } else if let Load::Fence(_, Ok(Some(fence))) = load {
            parts.push(format!("fence {}", fence.version));
        } else if let Load::Clock(clock) = load {
            parts.push(format!("clock {} µs", clock.now_us));
        }
    }
    parts.join("; ")
}

/// Describes the outcome of a step.
pub(super) fn describe_outcome(values: &Values, outcome: &Outcome<ValueRef, ValueRef>) -> String {
    let served = match outcome {
        Ok(served) => served,
        Err(interruption) => return describe_interruption(interruption),
    };
    let mut parts = vec![describe_reply(values, &served.reply)];
    let Some(transaction) = &served.transaction else {
        return parts.remove(0) + "; no change";
    };
    let changes = transaction.changes.as_slice().iter();
    parts.extend(changes.map(|change| format!("{} then: {}", row(change.row), Describer(values).cell(&change.after))));
    parts.extend(transaction.mark.map(|is_marked| {
        if is_marked { "the key is marked".to_owned() } else { "the key's mark is removed".to_owned() }
    }));
    parts.join("; ")
}

fn describe_reply(values: &Values, reply: &Reply<ValueRef, ValueRef>) -> String {
    let rows = Describer(values);
    let versions = Versions(values);
    let agreement = |agrees: bool| if agrees { "agrees" } else { "disagrees" };
    match reply {
        Reply::Entered => "entered".to_owned(),
        Reply::Row(reply, _) => rows.reply(reply),
        Reply::Key(Response::Current { reply, agrees, .. }, _) => {
            format!("{}, {}", Describer(&versions).reply(reply), agreement(*agrees))
        }
        Reply::Key(Response::Version { reply, .. }, _) => Describer(&versions).reply(reply),
        Reply::Key(Response::Scan(snapshot), _) => {
            format!("{} version rows, {}", snapshot.versions.len(), agreement(snapshot.agrees))
        }
        Reply::Report { report, .. } => {
            let cell = Cell { accepted: report.accepted.clone(), ..Cell::default() };
            let confirmed = if report.is_confirmed { "confirmed" } else { "unconfirmed" };
            let staleness = report.staleness_ms.map_or("unbounded".to_owned(), |ms| format!("{ms} ms"));
            format!("reports {}, {confirmed}, staleness {staleness}", rows.cell(&cell))
        }
        Reply::Copied(outcome) => format!("copy result {outcome:?}"),
    }
}

fn describe_interruption(interruption: &Interruption) -> String {
    match interruption {
        Interruption::Adopt(Adoption::View(view)) => format!("adopt {}", describe::view(*view)),
        Interruption::Adopt(Adoption::Gate(_, gate)) => format!("adopt the gate {:?}", gate.gate),
        Interruption::Adopt(Adoption::Watermark(watermark)) => {
            format!("adopt the purge watermark {}", describe::stamp(*watermark))
        }
        Interruption::Adopt(Adoption::Fence(fence)) => format!("adopt fence {}", fence.version),
        Interruption::Reject(Rejection::Resharded(fence)) => format!("rejected by fence {}", fence.version),
        Interruption::Reject(rejection) => format!("rejected: {rejection:?}"),
    }
}
