//! Moves the start of each local read back to its *horizon*, the earliest time whose state it may return. The [parent
//! module](super) explains the read modes and the claims.

use std::collections::BTreeMap;

use super::{Claim, History, LocalRead, Mode, STALENESS_RESOLUTION_NS};
use crate::history::anomaly::{Finding, Kind};
use crate::history::{Action, Operation, Outcome};

/// A key, and its value if it has one.
type State<'a> = (&'a str, Option<&'a str>);

/// The result of [`apply`].
pub(super) struct AdjustedHistory {
    /// An ordinary history with the same indices.
    pub(super) operations: Vec<Operation>,
    /// Session reads of a state that was replaced before the operation that returned their token. The ordinary history
    /// does not show these, because such a read overlaps that operation once its start has moved.
    pub(super) older_than_token: Vec<Finding>,
    /// The number of offline reads whose result was removed.
    pub(super) ignored_offline_reads: usize,
}

/// The writes that may have taken effect, by the state that they produce.
struct Writes<'a>(BTreeMap<State<'a>, Vec<&'a Operation>>);

/// Moves the local reads as far as the claims up to `claim` allow, and removes the results that those claims do not
/// cover.
pub(super) fn apply(history: &History, claim: Claim) -> AdjustedHistory {
    let writes = Writes::of(&history.operations);
    let mut operations = history.operations.clone();
    let mut older_than_token = Vec::new();
    let mut ignored_offline_reads = 0;
    for index in &history.searches {
        ignore(&mut operations[*index]);
    }
    // The operation that returned a read's token has a lower index than the read, so its start is already adjusted.
    for (&index, read) in &history.local_reads {
        let original = &history.operations[index];
        let Some(state) = state_after(original) else { continue };
        let mut horizon = horizon(original.call, read, claim);
        if let Mode::Session { after: Some(after) } = read.mode
            && let Some(token_state) = state_after(&operations[after]).filter(|_| claim >= Claim::L4)
        {
            let token_time = operations[after].call.max(writes.earliest(token_state));
            horizon = horizon.max(token_time).min(original.call);
            if state != token_state && writes.during(state, token_time, original).next().is_none() {
                older_than_token.push(history.finding(Kind::OlderThanToken, vec![after, index]));
            }
        }
        let is_ignored = match read.mode {
            // An unconditional write may have reached only a minority, and a quorum may never return it.
            Mode::Offline => claim < Claim::L3 || writes.during(state, horizon, original).any(is_unconditional),
            Mode::Bounded | Mode::Session { .. } | Mode::ContentAddressed => claim < Claim::L1,
        };
        operations[index].call = horizon;
        ignored_offline_reads += usize::from(is_ignored && read.mode == Mode::Offline);
        if is_ignored {
            ignore(&mut operations[index]);
        }
    }
    AdjustedHistory { operations, older_than_token, ignored_offline_reads }
}

/// The horizon of a read, without regard to its session token.
fn horizon(start: u64, read: &LocalRead, claim: Claim) -> u64 {
    match read.mode {
        Mode::ContentAddressed if claim >= Claim::A2 => start,
        Mode::Bounded | Mode::Offline | Mode::Session { .. } if claim >= Claim::L2 => {
            start.saturating_sub(read.bound.min(read.staleness).saturating_add(STALENESS_RESOLUTION_NS))
        }
        Mode::Bounded | Mode::Offline | Mode::Session { .. } | Mode::ContentAddressed => 0,
    }
}

/// Removes the result of a read, so that it constrains nothing.
pub(super) fn ignore(read: &mut Operation) {
    let reason = "not a linearizable read".to_owned();
    read.outcome = Outcome::Unknown { reason };
}

/// The state that a read returned, or that an acknowledged write produced.
fn state_after(operation: &Operation) -> Option<State<'_>> {
    match (&operation.action, &operation.outcome) {
        (Action::Get { key, .. }, Outcome::Found { value }) => Some((key, Some(value))),
        (Action::Get { key, .. }, Outcome::NotFound) => Some((key, None)),
        (action, Outcome::Done) => state_written(action),
        _ => None,
    }
}

fn state_written(action: &Action) -> Option<State<'_>> {
    match action {
        Action::Put { key, value, .. } => Some((key, Some(value))),
        Action::Delete { key, .. } => Some((key, None)),
        Action::Get { .. } | Action::List { .. } => None,
    }
}

fn is_unconditional(write: &Operation) -> bool {
    matches!(&write.action, Action::Put { condition, .. } | Action::Delete { condition, .. } if condition.is_always())
}

impl<'a> Writes<'a> {
    fn of(operations: &'a [Operation]) -> Self {
        let mut writes: BTreeMap<State<'a>, Vec<&Operation>> = BTreeMap::new();
        for operation in operations {
            if let Some(state) = state_written(&operation.action)
                && matches!(operation.outcome, Outcome::Done | Outcome::Unknown { .. })
            {
                writes.entry(state).or_default().push(operation);
            }
        }
        Writes(writes)
    }

    /// The earliest time at which a key can have had a state.
    fn earliest(&self, state: State<'_>) -> u64 {
        let writes = self.0.get(&state).filter(|_| state.1.is_some());
        writes.into_iter().flatten().map(|write| write.call).min().unwrap_or(0)
    }

    /// The writes of a state that can take effect between `from` and the end of a read.
    fn during(&self, state: State<'a>, from: u64, read: &Operation) -> impl Iterator<Item = &'a Operation> {
        let writes = self.0.get(&state);
        let until = read.response_time.unwrap_or(u64::MAX);
        writes.into_iter().flatten().copied().filter(move |write| {
            let end = write.response_time.filter(|_| write.outcome == Outcome::Done);
            write.call <= until && end.is_none_or(|end| end >= from)
        })
    }
}
