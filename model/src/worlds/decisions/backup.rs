//! Backups and prunes of one repository ([`trellis_spec::backup`]).
//!
//! The repository starts with one snapshot and its file. Each step is one request to the destination. An actor has no
//! state outside the repository and no clock, so a crash is an actor that takes no further step. The invariants are
//! checked after every step.
//!
//! | Letter | Actor |
//! |---|---|
//! | `B` | A backup that writes one file, and reuses the files of its base. |
//! | `C` | A backup that also writes a checkpoint. |
//! | `F` | A backup that writes a checkpoint, and then fails and records its end. |
//! | `N` | A backup whose snapshot uses only its new file. |
//! | `P` | A prune that keeps only the newest snapshot. |
//! | `U` | Such a prune that cannot read the oldest root. |

use std::collections::BTreeMap;

use trellis_spec::backup::{Kind, Records};

use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const RESTORABLE: &str = "every snapshot has all its files";
const KEEPS_NEWEST: &str = "the newest snapshot is never removed";
const DELETED: &str = "a file is deleted";
const CANCELLED: &str = "a run is cancelled";

/// A sequence number, and the bit of the run's file.
type RunId = (u8, u8);
type Record = (RunId, Kind);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Repository {
    /// The files that each record uses, as a set of bits.
    records: BTreeMap<Record, u8>,
    /// The writers of the existing files, in order.
    files: Vec<RunId>,
    /// The runs that have recorded their end, as a set of bits.
    ended: u8,
    /// The remaining requests of each actor.
    actors: Vec<Vec<Request>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Request {
    Begin,
    Write(Record, u8),
    Confirm(Record),
    WriteFile(RunId),
    RecordEnd(RunId),
    Delete(Record),
    ListFiles,
    ListObsolete,
    /// Holds the listed files.
    ListRoots(Vec<RunId>),
    DeleteFile(RunId),
}

impl Repository {
    fn list(&self) -> Records<RunId, MutantRules> {
        self.records.keys().copied().collect()
    }

    fn plan_backup(&self, letter: char, actor: usize) -> Option<Vec<Request>> {
        let records = self.list();
        let base = records.checkpoint().unwrap_or((records.snapshots().pop()?, Kind::Snapshot));
        let ((sequence, _), _) = *self.records.keys().next_back()?;
        let run: RunId = (sequence + 1, 2 << actor);
        let reused: u8 = self.records[&base];
        let used = if letter == 'N' { run.1 } else { run.1 | reused };
        let mut plan =
            vec![Request::Write((run, Kind::Start), reused), Request::Confirm(base), Request::WriteFile(run)];
        plan.extend(matches!(letter, 'C' | 'F').then_some(Request::Write((run, Kind::Checkpoint(1)), used)));
        match letter {
            'F' => plan.push(Request::RecordEnd(run)),
            _ => plan.extend([Request::Write((run, Kind::Snapshot), used), Request::Delete((run, Kind::Start))]),
        }
        Some(plan)
    }

    fn plan_prune(&self) -> Vec<Request> {
        let records = self.list();
        let mut plan = vec![Request::ListFiles];
        let cancel = |run| Request::Write((run, Kind::Cancellation), 0);
        plan.extend(records.superseded().into_iter().map(cancel));
        plan.push(Request::ListObsolete);
        let old = records.snapshots().into_iter().rev().skip(1);
        plan.extend(old.map(|run| Request::Delete((run, Kind::Snapshot))));
        plan
    }

    fn execute(&mut self, request: Request, letter: char, actor: usize) -> Option<&'static str> {
        let records = self.list();
        Some(match request {
            Request::Begin => {
                self.actors[actor] = match letter {
                    'P' | 'U' => self.plan_prune(),
                    _ => self.plan_backup(letter, actor)?,
                };
                "list and read the records"
            }
            Request::Write(record, files) => {
                self.records.insert(record, files);
                "write a record"
            }
            Request::Confirm(base) if records.confirms(base) => "confirm the base",
            Request::Confirm(_) => {
                self.actors[actor].clear();
                "find the base deleted"
            }
            Request::WriteFile(run) => {
                self.files.push(run);
                self.files.sort_unstable();
                "write a file"
            }
            Request::RecordEnd(run) => {
                self.ended |= run.1;
                "record the end of the run"
            }
            Request::Delete(record) => {
                self.records.remove(&record);
                "delete a record"
            }
            Request::ListFiles => {
                self.actors[actor].push(Request::ListRoots(self.files.clone()));
                "list the files"
            }
            Request::ListObsolete => {
                let mut obsolete = records.obsolete();
                obsolete.extend(records.abandoned(|run| self.ended & run.1 != 0));
                self.actors[actor].splice(..0, obsolete.into_iter().map(Request::Delete));
                "list the obsolete records"
            }
            // Records are immutable, and a prune stops if a root has vanished, so the reads need no separate steps.
            Request::ListRoots(mut files) => {
                let mut roots = records.roots();
                let unreadable = (letter == 'U' && !roots.is_empty()).then(|| roots.remove(0).0);
                let used = roots.iter().fold(0, |used, root| used | self.records[root]);
                let may_be_used =
                    |run| unreadable.is_some_and(|root| Records::<RunId, MutantRules>::may_use(root, run));
                files.retain(|run| records.is_garbage(*run, used & run.1 != 0 || may_be_used(*run)));
                self.actors[actor].extend(files.into_iter().map(Request::DeleteFile));
                "list and read the roots"
            }
            Request::DeleteFile(run) => {
                self.files.retain(|writer| *writer != run);
                "delete a file"
            }
        })
    }
}

impl System for Repository {
    const INVARIANTS: &[&str] = &[RESTORABLE, KEEPS_NEWEST];
    const WITNESSES: &[&str] = &[DELETED, CANCELLED];

    fn new(_: &str, actors: usize) -> Self {
        Repository {
            records: [(((0, 1), Kind::Snapshot), 1)].into(),
            files: vec![(0, 1)],
            ended: 0,
            actors: vec![vec![Request::Begin]; actors],
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        (if matches!(letter, 'P' | 'U') { "prune" } else { "backup" }, 1)
    }

    fn step(&mut self, letter: char, Action { actor, .. }: Action, findings: &mut Findings) -> Option<&'static str> {
        let request = (!self.actors[actor].is_empty()).then(|| self.actors[actor].remove(0))?;
        findings.witness(DELETED, matches!(request, Request::DeleteFile(_)));
        findings.witness(CANCELLED, matches!(request, Request::Write((_, Kind::Cancellation), _)));
        let newest = self.list().snapshots().pop();
        let description = self.execute(request, letter, actor)?;
        let snapshots = self.list().snapshots();
        let present = self.files.iter().fold(0_u8, |all, run| all | run.1);
        let is_restorable = |run: &RunId| self.records[&(*run, Kind::Snapshot)] & !present == 0;
        findings.require(RESTORABLE, snapshots.iter().all(is_restorable));
        findings.require(KEEPS_NEWEST, snapshots.last().copied() >= newest);
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let records = self.records.iter();
        let records = records.map(|((run, kind), files)| format!("{kind:?} of run {run:?} uses {files:04b}"));
        records.chain(self.files.iter().map(|run| format!("file {:04b}", run.1))).collect()
    }
}
