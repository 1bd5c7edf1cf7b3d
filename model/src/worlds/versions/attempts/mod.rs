//! The [attempt log](trellis_spec::version::attempts) of one object, with its writers and both collectors.
//!
//! The log lists the *attempts* (stamps under which a PUT was sent) whose versions may use the object's blocks. One
//! collector removes the log once all of those versions are *dead* (can never be read again), and the other collector
//! then deletes the blocks.
//!
//! A script lists the attempts that store the object. The first writer uploads the blocks, and each later one restores
//! the first version of the writer before it. All writers run concurrently.
//!
//! | Letter | Meaning |
//! |---|---|
//! | `W`, `N` | A writer of a stamped version, or of the null version |
//! | `E` | In the first position: like `W`, but the writer records its attempt before its blocks are stored |
//! | `+` | The writer retries under a higher stamp, regardless of what became of its previous attempt |
//! | `C` | A request to complete a multipart upload. It sends its attempt only if all earlier ones are dead. A script has no other writers besides these, and `+` then follows only an attempt that no replica has stored. |
//! | `L` | In the first position: the object is from before versioning |
//! | `V` | In the first position: two replicas hold another object from before versioning, under a stamp above all attempts |
//!
//! The request of an attempt reaches each replica at any later time or never, and each version can be deleted by ID.
//! Every other operation on a row is one step on any quorum.

mod rows;

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::block::{Dead, Finding};
use trellis_spec::flaw::Flaw;
use trellis_spec::register::{Accepted, Fetch, OpId};
use trellis_spec::row::Row;
use trellis_spec::stamp::{Incarnation, Stamp};
use trellis_spec::version::attempts::{Attempt, AttemptLog, Ownership, Recording, RecordingStep, must_read_log};
use trellis_spec::version::lock::Bypass;
use trellis_spec::version::{Command, Outcome, RowId, VersionId};

use self::rows::{KEY, Log, OBJECT, Replicas};
use super::{REPLICAS, describe};
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};
use crate::workbench::show::words;
use crate::worlds::rules::{MutantRules, select_rules};

/// The deadline of the block references, in microseconds.
const DEADLINE: u64 = 50;
/// How often the log's collector runs.
const COLLECTIONS: u64 = 2;

/// The attempts of a script, and the guard that is missing, if any.
#[derive(Clone, Debug)]
pub struct AttemptWorld {
    lines: Vec<Line>,
    is_legacy: bool,
    /// Whether a majority holds another object from before versioning, whose writer had a fast clock.
    has_other_object: bool,
    records_early: bool,
    /// Whether the writers are requests to complete one multipart upload.
    is_completion: bool,
    /// The versions that can be deleted.
    ids: Vec<VersionId>,
    missing_guard: Option<Flaw>,
}

/// One attempt of the script.
#[derive(Clone, Copy, Debug)]
struct Line {
    attempt: Attempt,
    /// The version whose blocks it shares.
    source: Option<VersionId>,
    is_retry: bool,
}

/// The progress of an attempt, which is recorded in the log before it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Progress {
    /// A completion has found this number of earlier attempts dead, in the log that this operation wrote.
    Examining(Option<OpId>, usize),
    Recording(Recording),
    /// The attempt is in the log, but the blocks have no references yet.
    Storing,
    Sent,
    /// Every recipient has rejected the attempt, and the writer has taken a new stamp.
    Rejected,
    Abandoned,
}

/// The block collector's verdict on the object's blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Blocks {
    Kept,
    /// The object from before versioning is dead according to its row, but its log has yet to be read.
    Unreferenced,
    Dead,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    replicas: Replicas,
    log: Log,
    attempts: Vec<Progress>,
    /// The versions that were deleted, as a bit set.
    deleted: u8,
    /// The log as its collector has read it, and the proofs so far that its attempts are dead.
    collection: Option<(Accepted<Row>, Vec<Dead>)>,
    collections: u64,
    blocks: Blocks,
}

/// One step. The last number is the replica that a request reaches, or that a quorum excludes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The writer of this attempt takes its next step.
    Record(usize, usize),
    /// The request of this attempt arrives.
    Deliver(usize, usize),
    /// A client deletes this version.
    Delete(usize, usize),
    /// The log's collector takes its next step.
    CollectLog(usize),
    /// The block collector takes its next step.
    CollectBlocks(usize),
}

impl AttemptWorld {
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let is_legacy = script.starts_with('L');
        let is_completion = script.starts_with('C');
        let mut ids = Vec::from_iter(is_legacy.then_some(VersionId::Null));
        let mut lines = Vec::<Line>::new();
        let mut latest = ids.first().copied();
        for (index, letter) in (1..).zip(script.trim_start_matches(['L', 'V']).chars()) {
            let retried = lines.last().filter(|_| letter == '+');
            let stamp = Stamp::new(100 * index, 2 * index);
            let id = if retried.map_or(letter == 'N', |line| line.attempt.id == VersionId::Null) {
                VersionId::Null
            } else {
                VersionId::Stamped(stamp)
            };
            lines.push(Line {
                attempt: Attempt { id, stamp },
                source: (retried.map_or_else(|| latest.replace(id), |line| line.source)).filter(|_| !is_completion),
                is_retry: retried.is_some(),
            });
            ids.extend((!ids.contains(&id)).then_some(id));
        }
        AttemptWorld {
            lines,
            is_legacy,
            has_other_object: script.starts_with('V'),
            records_early: script.starts_with('E'),
            is_completion,
            ids,
            missing_guard,
        }
    }

    fn record(&self, state: &mut State, index: usize, excluded: usize) {
        let mut recording = match state.attempts[index] {
            Progress::Recording(recording) => recording,
            Progress::Storing => return state.attempts[index] = Progress::Sent,
            Progress::Examining(log, dead) => return self.examine(state, index, excluded, (log, dead)),
            Progress::Sent | Progress::Rejected | Progress::Abandoned => return,
        };
        let Line { attempt, source, .. } = self.lines[index];
        match (recording.step::<MutantRules>(), source) {
            (RecordingStep::Append, _) => {
                let swap = AttemptLog::appending(state.log.read(), OBJECT, &[attempt]);
                let until = source.map_or(DEADLINE, |_| u64::MAX);
                if !state.log.swap(attempt.stamp.by, swap, until) {
                    return state.attempts[index] = Progress::Abandoned;
                }
                recording.on_appended();
            }
            (RecordingStep::VerifySource, Some(source)) => {
                let found =
                    (state.replicas).run(excluded, attempt.stamp.by, Command::GetVersion(source, Fetch::Metadata));
                recording.on_source(matches!(found, Outcome::Found(Some(_))));
            }
            _ => {}
        }
        // Sending changes nothing until a request arrives, so it needs no step of its own.
        state.attempts[index] = match recording.step::<MutantRules>() {
            RecordingStep::Append | RecordingStep::VerifySource => Progress::Recording(recording),
            RecordingStep::Send if self.records_early && index == 0 => Progress::Storing,
            RecordingStep::Send => Progress::Sent,
            RecordingStep::Reject => Progress::Abandoned,
        };
    }

    /// Takes a step of a completion that checks the earlier attempts, and then appends its own to the unchanged log.
    fn examine(&self, state: &mut State, index: usize, excluded: usize, (seen, dead): (Option<OpId>, usize)) {
        let Line { attempt, is_retry, .. } = self.lines[index];
        let read = state.log.read();
        let writer = read.map(|read| read.op);
        if is_retry {
            // The log still ends with the writer's previous attempt, unless another request has changed it.
            let previous = self.lines[index - 1].attempt;
            let log = read.and_then(|read| read.content.live()?.attempt_log());
            if log.and_then(|log| log.attempts.last()) == Some(&previous) && !state.replicas.has_row(previous.id) {
                state.attempts[index - 1] = Progress::Rejected;
                self.append_completion(state, index, excluded);
            }
            return;
        }
        if seen != writer {
            return state.attempts[index] = Progress::Examining(writer, 0);
        }
        let log = read.and_then(|read| read.content.live()?.attempt_log());
        let inquiries = log.map(|log| log.inquiries::<MutantRules>(&KEY.attempt_log(OBJECT)));
        let Some(inquiry) = inquiries.and_then(|inquiries| inquiries.into_iter().nth(dead)) else {
            return self.append_completion(state, index, excluded);
        };
        let incarnation = Incarnation(attempt.stamp.by.0 + 70);
        let (finding, _) = state.replicas.inquire(excluded, incarnation, Some(inquiry));
        state.attempts[index] = match finding {
            Finding::Dead(_) => Progress::Examining(seen, dead + 1),
            Finding::Alive(_) | Finding::NoQuorum => Progress::Abandoned,
        };
    }

    fn append_completion(&self, state: &mut State, index: usize, excluded: usize) {
        state.attempts[index] = Progress::Recording(Recording::new(Ownership::Own));
        self.record(state, index, excluded);
    }

    fn collect_blocks(&self, state: &mut State, excluded: usize) {
        // The block collector learns of the object through its references, but the log's collector does not.
        if self.records_early && state.attempts[0] != Progress::Sent {
            return;
        }
        let incarnation = Incarnation(60);
        let is_dead = match state.blocks {
            Blocks::Kept if self.is_legacy => {
                let (Finding::Dead(_), gate) = state.replicas.inquire(excluded, incarnation, None) else {
                    return;
                };
                state.blocks = Blocks::Unreferenced;
                !must_read_log::<MutantRules>(gate)
            }
            Blocks::Kept => state.log.proves_death(incarnation, DEADLINE),
            Blocks::Unreferenced => state.log.read().is_none(),
            Blocks::Dead => true,
        };
        if is_dead {
            state.blocks = Blocks::Dead;
        }
    }
}

/// Reads the log, examines its next attempt, or removes it. An attempt that is alive is examined again later.
fn collect_log(state: &mut State, excluded: usize) {
    let address = KEY.attempt_log(OBJECT);
    let incarnation = Incarnation(40 + 2 * state.collections);
    let Some((read, proofs)) = &mut state.collection else {
        let read = state.log.read().filter(|_| state.collections < COLLECTIONS);
        state.collection = read.map(|read| (read.clone(), Vec::new()));
        return;
    };
    if let Some(removal) = AttemptLog::removal::<MutantRules>(read, &address, proofs) {
        state.log.swap(incarnation, removal, u64::MAX);
        (state.collection, state.collections) = (None, state.collections + 1);
        return;
    }
    let log = read.content.live().and_then(Row::attempt_log);
    let inquiries = log.map(|log| log.inquiries::<MutantRules>(&address)).unwrap_or_default();
    if let Some(inquiry) = inquiries.into_iter().rev().nth(proofs.len())
        && let (Finding::Dead(proof), _) = state.replicas.inquire(excluded, incarnation, Some(inquiry))
    {
        proofs.push(proof);
    }
}

impl Model for AttemptWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let ownership = |line: &Line| line.source.map_or(Ownership::Own, |_| Ownership::Shared);
        let mut replicas = Replicas::new(self.is_legacy);
        if self.has_other_object {
            replicas.store_other_object();
        }
        vec![State {
            replicas,
            log: Log::default(),
            attempts: (self.lines.iter())
                .map(|line| {
                    if self.is_completion {
                        Progress::Examining(None, 0)
                    } else {
                        Progress::Recording(Recording::new(ownership(line)))
                    }
                })
                .collect(),
            deleted: 0,
            collection: None,
            collections: 0,
            blocks: Blocks::Kept,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for replica in 0..REPLICAS {
            for (index, progress) in state.attempts.iter().enumerate() {
                let is_next = !self.lines[index].is_retry || state.attempts[index - 1] == Progress::Sent;
                match progress {
                    Progress::Examining(..) | Progress::Recording(_) if is_next => {
                        actions.push(Action::Record(index, replica))
                    }
                    Progress::Storing => actions.push(Action::Record(index, replica)),
                    Progress::Sent => actions.push(Action::Deliver(index, replica)),
                    Progress::Examining(..) | Progress::Recording(_) | Progress::Rejected | Progress::Abandoned => {}
                }
            }
            let undeleted = (0..self.ids.len()).filter(|index| state.deleted & 1 << index == 0);
            let stored = undeleted.filter(|index| state.replicas.has_row(self.ids[*index]));
            actions.extend(stored.map(|index| Action::Delete(index, replica)));
            actions.extend([Action::CollectLog(replica), Action::CollectBlocks(replica)]);
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        match action {
            Action::Record(index, excluded) => self.record(&mut next, index, excluded),
            Action::Deliver(index, replica) => next.replicas.deliver(replica, self.lines[index].attempt),
            Action::Delete(index, excluded) => {
                let delete = Command::DeleteVersion(self.ids[index], Bypass::None);
                next.replicas.run(excluded, Incarnation(20 + 2 * index as u64), delete);
                next.deleted |= 1 << index;
            }
            Action::CollectLog(excluded) => collect_log(&mut next, excluded),
            Action::CollectBlocks(excluded) => self.collect_blocks(&mut next, excluded),
        }
        next.replicas.sort();
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no version outlives its blocks", |_, state: &State| {
                state.blocks != Blocks::Dead || state.replicas.readable_versions().is_empty()
            }),
            Property::always("an upload has at most one version", |world: &Self, state: &State| {
                !world.is_completion || state.replicas.readable_versions().len() <= 1
            }),
            Property::sometimes("the blocks are collected after every attempt was sent", |_, state: &State| {
                let was_sent = |attempt: &Progress| matches!(attempt, Progress::Sent | Progress::Rejected);
                state.blocks == Blocks::Dead && state.attempts.iter().all(was_sent)
            }),
        ]
    }
}

const DELETER: Party = Party::Node('D');
const LOG: Party = Party::Node('L');
const LOG_COLLECTOR: Party = Party::Node('G');
const BLOCK_COLLECTOR: Party = Party::Node('H');
/// The replicas are sorted after every step, so they share one lifeline.
const KEY_ROWS: Party = Party::Node('R');

impl Narrated for AttemptWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let writer = |(index, line): (usize, &Line)| {
            let progress = match state.attempts[index] {
                Progress::Examining(..) | Progress::Recording(_) => None,
                Progress::Rejected => Some("is rejected"),
                Progress::Storing => Some("awaits its blocks"),
                Progress::Sent => Some("is sent"),
                Progress::Abandoned => Some("is abandoned"),
            };
            let label = format!("attempt {}", describe::stamp(line.attempt.stamp));
            let progress = progress.map(|progress| format!("{label} {progress}"));
            Lifeline::client(index, label).with_facts(progress)
        };
        let log = state.log.read().and_then(|row| row.content.live());
        let log = if log.is_some() { "exists" } else { "does not exist" };
        let others = [
            Lifeline::new(LOG, "attempt log").with_facts([log]),
            Lifeline::new(KEY_ROWS, "replicas").with_facts(state.replicas.describe()),
            Lifeline::new(DELETER, "deleting client"),
            Lifeline::new(LOG_COLLECTOR, "log collector").with_facts(
                (state.collection.as_ref()).map(|(_, proofs)| format!("{} attempts are dead", proofs.len())),
            ),
            Lifeline::new(BLOCK_COLLECTOR, "block collector")
                .with_facts([format!("the blocks are {}", words(&state.blocks))]),
        ];
        self.lines.iter().enumerate().map(writer).chain(others).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        select_rules(self.missing_guard);
        let on_quorum = |text: &str, excluded: usize| format!("{text}, without replica {excluded}");
        let version = |id: VersionId| describe::row(RowId::Version(id));
        vec![match action {
            Action::Record(index, _) if last.attempts[index] == Progress::Storing => {
                Party::client(index).sends(BLOCK_COLLECTOR, "store the references")
            }
            Action::Record(index, excluded) if matches!(last.attempts[index], Progress::Examining(..)) => {
                Party::client(index).sends(LOG, on_quorum("examine an earlier attempt, or append", excluded))
            }
            Action::Record(index, excluded) => {
                let appends = matches!(last.attempts[index], Progress::Recording(recording)
                    if matches!(recording.step::<MutantRules>(), RecordingStep::Append));
                if appends {
                    Party::client(index).sends(LOG, "append the attempt")
                } else {
                    Party::client(index).sends(KEY_ROWS, on_quorum("verify the source", excluded))
                }
            }
            Action::Deliver(index, replica) => {
                let text = format!("write {} on replica {replica}", version(self.lines[index].attempt.id));
                Party::client(index).sends(KEY_ROWS, text)
            }
            Action::Delete(index, excluded) => {
                let text = format!("delete {}", version(self.ids[index]));
                DELETER.sends(KEY_ROWS, on_quorum(&text, excluded))
            }
            Action::CollectLog(excluded) => match &last.collection {
                None => LOG_COLLECTOR.sends(LOG, "read"),
                Some((read, proofs)) => {
                    match AttemptLog::removal::<MutantRules>(read, &KEY.attempt_log(OBJECT), proofs) {
                        Some(_) => LOG_COLLECTOR.sends(LOG, "remove"),
                        None => LOG_COLLECTOR.sends(KEY_ROWS, on_quorum("examine an attempt", excluded)),
                    }
                }
            },
            Action::CollectBlocks(excluded) if self.is_legacy && last.blocks == Blocks::Kept => {
                BLOCK_COLLECTOR.sends(KEY_ROWS, on_quorum("examine the legacy object", excluded))
            }
            Action::CollectBlocks(_) => BLOCK_COLLECTOR.sends(LOG, "examine"),
        }]
    }
}
