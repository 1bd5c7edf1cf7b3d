//! Completions and aborts of one multipart upload, and the collector of its parts ([`trellis_spec::upload`]).
//!
//! A completion writes either the object's row or, with versioning, a version that its attempt log records. Each is one
//! row with a ballot here; claims C10 and V6 check the inquiries on them. A request can stall between any two steps.
//!
//! A completion first *claims* the upload, by recording itself in the upload's row. An inquiry examines one row that
//! the completion can write. It either finds the object, or fences the completion by raising the row's ballot above the
//! completion's deadline. The object is then dead in that row. `Completion::asked` is a digest of the parts.
//!
//! | Letter | Actor |
//! |---|---|
//! | `A`, `a` | Completes the upload, through a node whose clock is ahead or behind. |
//! | `R` | Like `a`, but its write can have an unknown outcome, and it can renew its claim once. |
//! | `B` | Completes it with other parts. |
//! | `C` | Completes it with `If-None-Match: *`. |
//! | `X` | Aborts it. |
//! | `G` | Collects its parts. |
//! | `P`, `D` | Overwrites or deletes the object, without versioning. |
//! | `E` | Enables versioning. |
//! | `F` | Forces a layout that loses the upload's row. |

use std::collections::BTreeMap;

use trellis_spec::block::{Dead, DeadOwner, Finding, Inquiry, UploadVerdict, upload_verdict};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Attempt, Content, OnceOutcome, OpId, Reply, Step};
use trellis_spec::row::{Address, BucketId, Completion, Upload, UploadId, UploadState, VersionId, VersionedKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::upload::{AbortStep, CompletionStep, FenceOutcome, renews_claim, state_after_fence};

use super::key::{object, replica_sets};
use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const ABORT_IS_FINAL: &str = "an aborted upload has no object";
const KEEPS_PARTS: &str = "the parts of an existing object are not collected";
const HAS_OWN_PARTS: &str = "an acknowledged completion has the parts that it listed";
const IS_NOT_REPEATED: &str = "no unconditional completion writes the object after one was acknowledged";
const WRITES_ONCE: &str = "a request writes the object at most once";
const COMPLETED: &str = "a completion is acknowledged";
const ABORTED: &str = "a completion is fenced and aborted";
const COLLECTED: &str = "the parts are collected";

/// The time between the stamp of a claim and its deadline.
const VALID_US: u64 = 5;
const UPLOAD: UploadId = UploadId([1; 16]);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Rows {
    upload: Upload,
    /// The actor that wrote the upload's row last, which stands in for the operation ID.
    writer: Option<usize>,
    object: Row,
    log: Row,
    is_versioned: bool,
    is_acknowledged: bool,
    is_collected: bool,
    is_lost: bool,
    actors: Vec<Progress>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Row {
    ballot: Stamp,
    value: Value,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Value {
    #[default]
    Absent,
    OtherObject,
    UploadedObject,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Progress {
    Waiting,
    /// Has claimed the upload. Holds the row that it wrote, and whether a failed condition reopens the upload.
    Claimed(Upload, bool),
    /// About to renew its claim. Holds whether it has written the object.
    Renewing(bool),
    /// Has renewed its claim. Holds the row that it wrote, and whether it has written the object.
    Renewed(Upload, bool),
    /// About to store this row, unless another request has taken over its claim.
    Recording(Upload),
    /// Running inquiries. Holds the upload's row as it was read, that row's writer, and the number of rows in which the
    /// object was found dead.
    Inquiring(Upload, Option<usize>, usize),
    Done,
}

fn upload_address() -> Address {
    Address::upload(BucketId::default(), 1, b"key", UPLOAD)
}

/// The result of an inquiry on a row that does not have the object, and whose ballot is after the deadline `until`.
fn proof_of_fenced(row: Address, until: u64) -> Dead {
    let mut inquiry =
        Inquiry::<trellis_spec::row::Row, MutantRules>::new(replica_sets(1), row, VersionId(UPLOAD.0), until);
    let accepted = Some(Accepted::anonymous(Stamp::new(until + 1, 0), Content::Tombstone));
    if let Step::Ask(read) = inquiry.start(Stamp::new(until + 2, 0))
        && let Step::Done(Finding::Dead(proof)) = inquiry.on_reply(read.round, NodeId(0), Reply::Row { accepted })
    {
        return proof;
    }
    unreachable!("one read proves the object dead")
}

impl Rows {
    fn has_object(&self) -> bool {
        [self.object.value, self.log.value].contains(&Value::UploadedObject)
    }

    fn claim(&mut self, letter: char, actor: usize, findings: &mut Findings) -> Option<&'static str> {
        let asked = [u8::from(letter == 'B'); 32];
        let asked = match self.upload.completion_step::<MutantRules>(asked) {
            CompletionStep::Start => asked,
            CompletionStep::TakeOver(earlier) => earlier.asked,
            CompletionStep::Repeat(earlier) => {
                findings.require(HAS_OWN_PARTS, earlier.asked == asked);
                return Some("repeat the response");
            }
            CompletionStep::Busy | CompletionStep::Finished => return None,
        };
        if self.is_versioned {
            self.upload.headers.insert(Upload::VERSIONED.to_owned(), String::new());
        }
        let clock_us = if letter == 'A' { 20 } else { 10 };
        let stamp = Stamp::new((self.upload.last_claim::<MutantRules>().time + 1).max(clock_us), actor as u64);
        let reopens = self.upload.reopens_after_rejection::<MutantRules>();
        self.upload.state = UploadState::Completing(Completion {
            op: OpId::default(),
            asked,
            object: object(0),
            stamp,
            until: self.upload.extend_deadline::<MutantRules>(stamp, VALID_US),
        });
        (self.writer, self.actors[actor]) = (Some(actor), Progress::Claimed(self.upload.clone(), reopens));
        Some("claim the upload")
    }

    /// Tries to write the object, and returns the upload's next state; `None` if the upload's row stays as it is.
    fn write(
        &mut self,
        letter: char,
        (upload, reopens): (&Upload, bool),
        findings: &mut Findings,
    ) -> Option<UploadState> {
        let UploadState::Completing(completion) = &upload.state else {
            return None;
        };
        if self.is_versioned != upload.is_versioned() {
            return None;
        }
        if letter == 'C' && self.object.value == Value::OtherObject && !self.has_object() {
            return reopens.then_some(UploadState::Open);
        }
        let row = if self.is_versioned { &mut self.log } else { &mut self.object };
        let is_unconditional = letter != 'C' && !self.is_versioned;
        let ballot =
            if is_unconditional { completion.stamp } else { Stamp::new(row.ballot.max(completion.stamp).time + 1, 0) };
        if ballot <= row.ballot || (ballot.time > completion.until && !is_unconditional) {
            return None;
        }
        findings.require(IS_NOT_REPEATED, !(is_unconditional && self.is_acknowledged));
        let value = Value::UploadedObject;
        *row = Row { ballot, value };
        Some(UploadState::Completed(completion.clone()))
    }

    /// The first write of a request that can renew its claim. With `is_unknown`, the request does not learn whether the
    /// write has taken effect.
    fn write_or_renew(&mut self, upload: Upload, is_unknown: bool, findings: &mut Findings) -> Progress {
        let written = self.write('R', (&upload, false), findings);
        let has_written = written.is_some();
        let outcome = match written {
            _ if is_unknown => OnceOutcome::Unknown,
            Some(state) => return Progress::Recording(Upload { state, ..upload }),
            None if self.is_versioned != upload.is_versioned() => OnceOutcome::Gated,
            None => OnceOutcome::NoQuorum,
        };
        if renews_claim::<MutantRules>(outcome) { Progress::Renewing(has_written) } else { Progress::Done }
    }

    /// Runs the inquiry on the row with this index. Returns `None` if there is no further row.
    fn inquire(&mut self, upload: &Upload, index: usize, until: u64) -> Option<FenceOutcome> {
        let rows = upload.written_rows::<MutantRules>(&upload_address());
        let row = match VersionedKey::of_attempt_log(&rows.get(index)?.key, 0) {
            Some(_) => &mut self.log,
            None => &mut self.object,
        };
        if row.value == Value::UploadedObject {
            return Some(FenceOutcome::Written);
        }
        row.ballot = row.ballot.max(Stamp::new(until + 1, 0));
        Some(FenceOutcome::Void)
    }

    fn abort(
        &mut self,
        actor: usize,
        (upload, writer, index): (Upload, Option<usize>, usize),
        findings: &mut Findings,
    ) -> Option<&'static str> {
        let state = match upload.abort_step::<MutantRules>() {
            AbortStep::Abort => UploadState::Aborted,
            AbortStep::Fence(completion) => match self.inquire(&upload, index, upload.deadline()) {
                Some(FenceOutcome::Void) => {
                    self.actors[actor] = Progress::Inquiring(upload, writer, index + 1);
                    return Some("fence the completion in one row");
                }
                outcome => state_after_fence::<MutantRules>(completion, outcome.unwrap_or(FenceOutcome::Void)),
            },
            AbortStep::Finished => return None,
        };
        if self.writer == writer && self.upload == upload {
            findings.witness(ABORTED, index > 0 && state == UploadState::Aborted);
            (self.upload.state, self.writer) = (state, Some(actor));
        }
        Some("finish the upload, if its row is unchanged")
    }

    fn collect(
        &mut self,
        actor: usize,
        (upload, index): (Upload, usize),
        findings: &mut Findings,
    ) -> Option<&'static str> {
        let UploadVerdict::UpToObject(until) = upload_verdict::<MutantRules>(&upload) else {
            return None;
        };
        let dead_rows = upload.written_rows::<MutantRules>(&upload_address()).into_iter().take(index);
        let proofs: Vec<Dead> = dead_rows.map(|row| proof_of_fenced(row, until)).collect();
        if DeadOwner::of_upload::<MutantRules>(&upload_address(), &upload, &proofs).is_some() {
            self.is_collected = true;
        } else if self.inquire(&upload, index, until)? == FenceOutcome::Void {
            self.actors[actor] = Progress::Inquiring(upload, None, index + 1);
        } else {
            return None;
        }
        findings.witness(COLLECTED, self.is_collected);
        Some(if self.is_collected { "delete the parts" } else { "find the object dead in one row" })
    }
}

impl System for Rows {
    const INVARIANTS: &[&str] = &[ABORT_IS_FINAL, KEEPS_PARTS, HAS_OWN_PARTS, IS_NOT_REPEATED, WRITES_ONCE];
    const WITNESSES: &[&str] = &[COMPLETED, ABORTED, COLLECTED];

    fn new(_: &str, actors: usize) -> Self {
        Rows {
            upload: Upload {
                initiated_ms: 0,
                initiator: String::new(),
                headers: BTreeMap::new(),
                state: UploadState::Open,
                until: 0,
            },
            writer: None,
            object: Row::default(),
            log: Row::default(),
            is_versioned: false,
            is_acknowledged: false,
            is_collected: false,
            is_lost: false,
            actors: vec![Progress::Waiting; actors],
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        let name = match letter {
            'X' => "abort",
            'G' => "collector",
            'F' => "operator",
            'P' | 'D' | 'E' => "client",
            _ => "completion",
        };
        (name, if letter == 'R' { 2 } else { 1 })
    }

    fn step(&mut self, letter: char, action: Action, findings: &mut Findings) -> Option<&'static str> {
        let Action { actor, choice } = action;
        let description = match (std::mem::replace(&mut self.actors[actor], Progress::Done), letter) {
            (Progress::Claimed(upload, _), 'R') => {
                self.actors[actor] = self.write_or_renew(upload, choice == 1, findings);
                ["write the object", "write the object, with an unknown outcome"][choice]
            }
            (Progress::Done, _) => return None,
            _ if choice > 0 => return None,
            (Progress::Renewing(has_written), _) if self.writer == Some(actor) => {
                self.claim(letter, actor, findings)?;
                self.actors[actor] = Progress::Renewed(self.upload.clone(), has_written);
                "renew the claim"
            }
            (Progress::Renewing(_), _) => return None,
            (Progress::Renewed(upload, has_written), _) => {
                if let Some(state) = self.write(letter, (&upload, false), findings) {
                    findings.require(WRITES_ONCE, !has_written);
                    self.actors[actor] = Progress::Recording(Upload { state, ..upload });
                }
                "write the object under the renewed claim"
            }
            (Progress::Waiting, 'E') => {
                self.is_versioned = true;
                "enable versioning"
            }
            (Progress::Waiting, 'F') => {
                // Requests treat an absent row like a final one, and every change of the row fails.
                self.upload = Upload::lost::<MutantRules>(self.upload.deadline());
                self.writer = None;
                self.is_lost = true;
                "lose the upload's row"
            }
            (Progress::Waiting, 'P' | 'D') if self.is_versioned => return None,
            (Progress::Waiting, 'P' | 'D') => {
                self.object = Row {
                    ballot: Stamp::new(self.object.ballot.time + 1, 0),
                    value: if letter == 'P' { Value::OtherObject } else { Value::Absent },
                };
                "replace the object"
            }
            (Progress::Waiting, 'X') => self.abort(actor, (self.upload.clone(), self.writer, 0), findings)?,
            (Progress::Waiting, 'G') => self.collect(actor, (self.upload.clone(), 0), findings)?,
            (Progress::Waiting, _) => self.claim(letter, actor, findings)?,
            (Progress::Inquiring(upload, writer, index), 'X') => {
                self.abort(actor, (upload, writer, index), findings)?
            }
            (Progress::Inquiring(upload, _, index), _) => self.collect(actor, (upload, index), findings)?,
            (Progress::Claimed(upload, reopens), _) => {
                if let Some(state) = self.write(letter, (&upload, reopens), findings) {
                    self.actors[actor] = Progress::Recording(Upload { state, ..upload });
                }
                "write the object"
            }
            (Progress::Recording(upload), _) => {
                if self.writer == Some(actor) {
                    if let UploadState::Completed(completion) = &upload.state {
                        findings.require(HAS_OWN_PARTS, completion.asked == [u8::from(letter == 'B'); 32]);
                        findings.witness(COMPLETED, true);
                        self.is_acknowledged = true;
                    }
                    self.upload = upload;
                }
                "record the result, if the claim still holds"
            }
        };
        findings
            .require(ABORT_IS_FINAL, self.is_lost || self.upload.state != UploadState::Aborted || !self.has_object());
        findings.require(KEEPS_PARTS, !self.is_collected || !self.has_object());
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let state = match &self.upload.state {
            UploadState::Open => "open".to_owned(),
            UploadState::Completing(completion) => format!("claimed at {}", completion.stamp.time),
            UploadState::Completed(_) => "completed".to_owned(),
            UploadState::Aborted => "aborted".to_owned(),
        };
        let row = |name: &str, row: Row| format!("{name}: {:?} at {}", row.value, row.ballot.time);
        vec![
            format!("the upload is {state}, with deadline {}", self.upload.until),
            row("object's row", self.object),
            row("attempt log", self.log),
        ]
    }
}
