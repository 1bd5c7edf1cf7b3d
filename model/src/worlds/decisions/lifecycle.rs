//! Lifecycle workers and clients on one versioned key ([`trellis_spec::lifecycle`], [`trellis_spec::version::pin`]).
//!
//! The initial versions are listed oldest first: `o` is an object, `m` a delete marker, `n` the null version, and `l` an
//! object from before versioning. Version *n* is created at time *n*.
//!
//! | Letter | Actor |
//! |---|---|
//! | `E`, `e` | A worker that expires all noncurrent versions. It lists all rows at once, or one at a time. |
//! | `K` | A worker that keeps one noncurrent version, and those that were replaced after time 3. |
//! | `C` | A worker that expires a current object from time 3 or earlier. |
//! | `D` | A client that deletes any version by its ID. |
//! | `W`, `N` | A client that writes a new version, or the null version. |
//!
//! Every worker also removes an expired delete marker.

use trellis_spec::lifecycle::{Change, KeyScan, Policy, Position, Step, created_ms};
use trellis_spec::register::{Accepted, Cell, Content, Fetch};
use trellis_spec::row::{Object, ObjectChange};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::lock::Bypass;
use trellis_spec::version::pin::{Clause, DeletionStep, VersionDeletion};
use trellis_spec::version::{Body, Command, Condition, KeyRows, Listed, Outcome, Version, VersionId, Window};

use super::key::{object, run};
use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const KEEPS_CURRENT: &str = "a rule deletes no current version, except a delete marker that hides nothing";
const EXPIRES_EVALUATED: &str = "a rule adds a delete marker only above the object that has expired";
const KEEPS_RETAINED: &str = "a rule deletes no version that it retains";
const DELETED: &str = "a rule deletes a version";

/// The time up to which `K` and `C` consider a version old.
const CUTOFF_MS: u64 = 3;
/// The time of every command, which is later than the creation of any version.
const CLOCK_US: u64 = 1_000_000;
const VERSIONS_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Key {
    /// The live versions, newest first.
    versions: Vec<Version<Object>>,
    /// The creation time of the last version.
    now_ms: u64,
    actors: Vec<Progress>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Progress {
    Waiting,
    Scanning(KeyScan<Expiry>),
    Deleting(VersionId, VersionDeletion),
    Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Expiry {
    AddMarker,
    Delete,
}

/// The rules of the worker with this letter.
struct Rules(char);

impl Policy for Rules {
    type Action = Expiry;

    fn action(&self, version: &Version<Object>, position: Position) -> Option<Expiry> {
        match position {
            Position::Current { is_only_version } if is_marker(version) => is_only_version.then_some(Expiry::Delete),
            Position::Current { .. } => {
                (self.0 == 'C' && created_ms(version) <= CUTOFF_MS).then_some(Expiry::AddMarker)
            }
            Position::Noncurrent { since_ms, newer_noncurrent } => {
                let is_retained = self.0 == 'K' && (newer_noncurrent == 0 || since_ms > CUTOFF_MS);
                (self.0 != 'C' && !is_retained).then_some(Expiry::Delete)
            }
        }
    }
}

fn is_marker(version: &Version<Object>) -> bool {
    version.body == Body::DeleteMarker
}

fn cell(version: &Version<Object>) -> Cell<Version<Object>> {
    let ballot = version.stamp.max(Stamp::new(1, 0));
    Cell { promised: ballot, accepted: Some(Accepted::anonymous(ballot, Content::Value(version.clone()))) }
}

impl Key {
    /// Adds a version of the kind that this letter of an initial state denotes.
    fn put(&mut self, kind: char) {
        self.now_ms += 1;
        let mut version = Version::legacy(object(self.now_ms));
        if kind != 'l' {
            version.stamp = Stamp::new(self.now_ms * 1000, 0);
        }
        if matches!(kind, 'o' | 'm') {
            version.id = VersionId::Stamped(version.stamp);
        }
        if kind == 'm' {
            version.body = Body::DeleteMarker;
        }
        self.versions.retain(|old| old.id != version.id);
        self.versions.insert(0, version);
    }

    /// Runs a command on one replica that holds the versions. Ballots are not kept, because they decide nothing here.
    fn run(&mut self, command: Command<Object, ObjectChange>, clause: Clause) -> Outcome<Object> {
        let mut replicas = [KeyRows {
            current: self.versions.first().map(cell).unwrap_or_default(),
            versions: self.versions.iter().map(|version| (version.id, cell(version))).collect(),
        }];
        let outcome = run(&mut replicas, None, (command, clause), CLOCK_US);
        let rows = replicas[0].versions.values();
        self.versions = rows.filter_map(|row| row.accepted.as_ref()?.content.live().cloned()).collect();
        self.versions.sort_by_key(|version| std::cmp::Reverse(version.stamp));
        outcome
    }

    fn list(&mut self, window: Window) -> Listed<Object> {
        let Outcome::Listed(listed) = self.run(Command::List(window), Clause::None) else {
            unreachable!("the replica responds to every request");
        };
        listed
    }

    fn pin(&mut self, id: VersionId) -> Option<Version<Object>> {
        let Outcome::Amended(version) = self.run(Command::Amend(id, ObjectChange::default()), Clause::Pin) else {
            return None;
        };
        Some(version)
    }

    fn scan(&mut self, scan: &mut KeyScan<Expiry>, letter: char, findings: &mut Findings) -> &'static str {
        match scan.step::<MutantRules>() {
            Step::List(window) => {
                scan.on_listed::<_, MutantRules>(&self.list(window), &Rules(letter));
                "list the versions"
            }
            Step::Pin(id) => {
                scan.on_current(self.pin(id).as_ref());
                "pin the current version"
            }
            Step::Read(id) => {
                if let Outcome::Found(found) = self.run(Command::GetVersion(id, Fetch::Metadata), Clause::None) {
                    scan.on_current(found.as_ref());
                }
                "read the version that was current"
            }
            Step::Apply(change) => {
                scan.on_applied();
                self.apply(change, letter, findings)
            }
            Step::Done => unreachable!("a finished scan takes no step"),
        }
    }

    fn apply(&mut self, change: Change<Expiry>, letter: char, findings: &mut Findings) -> &'static str {
        let before = self.versions.clone();
        if change.action == Expiry::AddMarker {
            let current = before.first();
            if change.condition.holds(current.and_then(|current| current.body.object())) {
                findings.require(EXPIRES_EVALUATED, current.map(|current| current.stamp) == Some(change.version.stamp));
                self.put('m');
            }
            return "add a delete marker";
        }
        let command = Command::DeleteVersionIf(change.version.id, Bypass::None, change.condition);
        if let Outcome::Deleted(Some(deleted)) = self.run(command, change.clause) {
            let newer = &before[..before.partition_point(|version| version.stamp > deleted.stamp)];
            findings.require(KEEPS_CURRENT, !newer.is_empty() || (is_marker(&deleted) && before.len() == 1));
            if let ('K', Some(successor)) = (letter, newer.last()) {
                let is_displaced = newer[1..].iter().any(|version| is_marker(&deleted) || !is_marker(version));
                findings.require(KEEPS_RETAINED, is_displaced && created_ms(successor) <= CUTOFF_MS);
            }
            findings.witness(DELETED, true);
        }
        "expire a version"
    }

    /// Also returns whether the deletion continues.
    fn delete(&mut self, id: VersionId, deletion: &mut VersionDeletion) -> (&'static str, bool) {
        match deletion.step() {
            DeletionStep::Delete(clause) => {
                let Outcome::PreconditionFailed(Some(version)) =
                    self.run(Command::DeleteVersion(id, Bypass::None), clause)
                else {
                    return ("delete a version by its ID", false);
                };
                ("find the version pinned", deletion.on_rejected::<_, MutantRules>(&version))
            }
            DeletionStep::List(window) => {
                deletion.on_listed(&self.list(window));
                ("list the older versions", true)
            }
            DeletionStep::Pin(older) => {
                deletion.on_pinned::<_, MutantRules>(self.pin(older).as_ref());
                ("pin the next older version", true)
            }
        }
    }
}

impl System for Key {
    const INVARIANTS: &[&str] = &[KEEPS_CURRENT, EXPIRES_EVALUATED, KEEPS_RETAINED];
    const WITNESSES: &[&str] = &[DELETED];

    fn new(initial: &str, actors: usize) -> Self {
        let mut key = Key { versions: Vec::new(), now_ms: 0, actors: vec![Progress::Waiting; actors] };
        initial.chars().for_each(|kind| key.put(kind));
        key
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'D' => ("client", VERSIONS_MAX),
            'W' | 'N' => ("client", 1),
            _ => ("worker", 1),
        }
    }

    fn step(
        &mut self,
        letter: char,
        Action { actor, choice }: Action,
        findings: &mut Findings,
    ) -> Option<&'static str> {
        let mut progress = match (std::mem::replace(&mut self.actors[actor], Progress::Done), letter) {
            (Progress::Waiting, 'W' | 'N') => {
                self.put(if letter == 'W' { 'o' } else { 'n' });
                return Some("write an object");
            }
            (Progress::Waiting, 'D') => {
                Progress::Deleting(self.versions.get(choice)?.id, VersionDeletion::new::<MutantRules>())
            }
            (Progress::Waiting, _) => Progress::Scanning(KeyScan::new(if letter == 'e' { 1 } else { u32::MAX })),
            (progress, _) => (choice == 0).then_some(progress)?,
        };
        let (description, continues) = match &mut progress {
            Progress::Scanning(scan) => (self.scan(scan, letter, findings), scan.step::<MutantRules>() != Step::Done),
            Progress::Deleting(id, deletion) => self.delete(*id, deletion),
            Progress::Waiting | Progress::Done => return None,
        };
        if continues {
            self.actors[actor] = progress;
        }
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let describe = |version: &Version<Object>| {
            let kind = if is_marker(version) { "marker" } else { "object" };
            let changes = version.revision as u8;
            format!("{kind} {} (pinned {changes} times)", created_ms(version))
        };
        let versions: Vec<String> = self.versions.iter().map(describe).collect();
        vec![format!("versions: [{}]", versions.join(", "))]
    }
}
