//! The collection of a part that a completed upload does not use ([`trellis_spec::upload::UsedParts`]).
//!
//! The upload has two parts. A completion claims it, and then either adds an object or is rejected and reopens it. Earlier
//! objects stay, as versions do. The initial state is `u`.
//!
//! | Letter | Actor |
//! |---|---|
//! | `A` | Completes the upload with both parts. |
//! | `B` | Completes it with only the first part. |
//! | `G` | Collects the second part. |
//! | `F` | Forces a layout, which reopens the upload or loses a manifest. Requests in flight fail. |

use std::collections::BTreeMap;

use trellis_spec::layout::LayoutVersion;
use trellis_spec::recovery::Recovery;
use trellis_spec::register::OpId;
use trellis_spec::row::{
    Address, Body, Completion, Manifest, Object, PageRef, PartRef, Upload, UploadId, UploadState, VersionId,
};
use trellis_spec::stamp::Stamp;
use trellis_spec::upload::{UsedParts, is_sole_manifest};

use super::key::object;
use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const KEEPS_PARTS: &str = "no part of an existing object is collected";
const COLLECTED: &str = "an unused part is collected";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Rows {
    upload: Upload,
    /// The number of parts in each stored manifest.
    manifests: Vec<u8>,
    /// The number of parts of each stored object.
    objects: Vec<u8>,
    is_collected: bool,
    recovery: Recovery,
    actors: Vec<Progress>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Progress {
    Waiting,
    Claimed,
    Written,
    /// The collector has read the upload's row.
    Reading(PageRef, Recovery),
    /// It has found that the manifest omits the part.
    Listing(PageRef, Recovery),
    Deleting(Recovery),
    Done,
}

fn part(number: u8) -> Address {
    Address::part(UploadId([1; 16]), number.into(), OpId::default())
}

fn page(parts: u8) -> Manifest {
    let entry = |number| PartRef {
        part: part(number),
        number: number.into(),
        size: 1,
        op: OpId::default(),
        checksums: BTreeMap::new(),
    };
    Manifest::Parts((1..=parts).map(entry).collect())
}

fn object_with(parts: u8) -> Object {
    let manifest = PageRef { manifest: VersionId([parts; 16]), page_bytes: vec![parts.into()] };
    Object { body: Body::Paged(manifest), ..object(0) }
}

fn completion(parts: u8) -> Completion {
    Completion { op: OpId::default(), asked: [parts; 32], object: object_with(parts), stamp: Stamp::ZERO, until: 0 }
}

impl Rows {
    fn complete(&mut self, parts: u8, progress: &Progress, is_rejected: bool) -> Option<(Progress, &'static str)> {
        Some(match progress {
            Progress::Waiting if self.upload.accepts_parts() && !(parts == 2 && self.is_collected) => {
                self.upload.state = UploadState::Completing(completion(parts));
                self.manifests.push(parts);
                (Progress::Claimed, "claim the upload")
            }
            Progress::Claimed if is_rejected => {
                self.upload.state = UploadState::Open;
                (Progress::Done, "reopen the upload after a failed condition")
            }
            Progress::Claimed => {
                self.objects.push(parts);
                (Progress::Written, "write the object")
            }
            Progress::Written => {
                self.upload.state = UploadState::Completed(completion(parts));
                (Progress::Done, "record the completion")
            }
            Progress::Waiting
            | Progress::Reading(..)
            | Progress::Listing(..)
            | Progress::Deleting(_)
            | Progress::Done => return None,
        })
    }

    fn collect(&mut self, progress: Progress) -> Option<(Progress, &'static str)> {
        Some(match progress {
            Progress::Waiting => {
                let manifest = self.upload.final_manifest::<MutantRules>()?.clone();
                (Progress::Reading(manifest, self.recovery), "read the upload")
            }
            Progress::Reading(manifest, started) => {
                let parts = manifest.manifest.0[0];
                let used = UsedParts::of::<MutantRules>([self.manifests.contains(&parts).then(|| page(parts))])?;
                (!used.contains(&part(2).key)).then_some((Progress::Listing(manifest, started), "read the manifest"))?
            }
            Progress::Listing(manifest, started) => {
                let stored = Vec::from_iter(self.objects.iter().copied().map(object_with));
                is_sole_manifest::<MutantRules>(&manifest, &stored)
                    .then_some((Progress::Deleting(started), "list the versions"))?
            }
            Progress::Deleting(started) if started.proves_absence::<MutantRules>(self.recovery) => {
                self.is_collected = true;
                (Progress::Done, "delete the part")
            }
            Progress::Claimed | Progress::Written | Progress::Deleting(_) | Progress::Done => return None,
        })
    }

    fn force(&mut self, loses_manifest: bool) -> (Progress, &'static str) {
        let forced = self.recovery.forced.next();
        self.recovery = Recovery { forced, reconciled: forced };
        for progress in &mut self.actors {
            if matches!(progress, Progress::Claimed | Progress::Written) {
                *progress = Progress::Done;
            }
        }
        if loses_manifest {
            self.manifests.clear();
            return (Progress::Done, "force a layout that loses the manifests");
        }
        self.upload.state = UploadState::Open;
        (Progress::Done, "force a layout that reopens the upload")
    }
}

impl System for Rows {
    const INVARIANTS: &[&str] = &[KEEPS_PARTS];
    const WITNESSES: &[&str] = &[COLLECTED];

    fn new(_: &str, actors: usize) -> Self {
        Rows {
            upload: Upload {
                initiated_ms: 0,
                initiator: String::new(),
                headers: BTreeMap::new(),
                state: UploadState::Open,
                until: 0,
            },
            manifests: Vec::new(),
            objects: Vec::new(),
            is_collected: false,
            recovery: Recovery { forced: LayoutVersion::default(), reconciled: LayoutVersion::default() },
            actors: vec![Progress::Waiting; actors],
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'G' => ("collector", 1),
            'F' => ("operator", 2),
            _ => ("completion", 2),
        }
    }

    fn step(
        &mut self,
        letter: char,
        Action { actor, choice }: Action,
        findings: &mut Findings,
    ) -> Option<&'static str> {
        let progress = self.actors[actor].clone();
        let (progress, description) = match letter {
            _ if progress == Progress::Done => return None,
            'G' => self.collect(progress)?,
            'F' => self.force(choice == 1),
            _ => self.complete(if letter == 'A' { 2 } else { 1 }, &progress, choice == 1)?,
        };
        self.actors[actor] = progress;
        findings.require(KEEPS_PARTS, !(self.is_collected && self.objects.contains(&2)));
        findings.witness(COLLECTED, self.is_collected);
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let state = match &self.upload.state {
            UploadState::Open => "open".to_owned(),
            UploadState::Completing(completion) => format!("claimed with {} parts", completion.asked[0]),
            UploadState::Completed(completion) => format!("completed with {} parts", completion.asked[0]),
            UploadState::Aborted => "aborted".to_owned(),
        };
        vec![
            format!("the upload is {state}"),
            format!("manifests with {:?} parts", self.manifests),
            format!("objects with {:?} parts", self.objects),
            format!("part 2 {}", if self.is_collected { "is collected" } else { "exists" }),
        ]
    }
}
