//! The names of a repository's files. A file with any other name is ignored, and never deleted.

use std::fmt;

use serde::{Deserialize, Serialize};
use trellis_spec::backup::Kind;

pub(crate) const HEADER: &str = "repository";
pub(super) const RECORDS: &str = "snapshots";
pub(super) const PACKS: &str = "packs";
pub(super) const CATALOGUE: &str = "catalogue";
/// Has a file for each pack or segment that new snapshots should not reuse. It is empty unless damage is the reason.
pub(super) const RETIRED: &str = "retired";
/// The names at the top of a repository.
pub const TOP_NAMES: [&str; 5] = [HEADER, RECORDS, PACKS, CATALOGUE, RETIRED];
/// The suffix of a file in a directory until it is complete.
pub(super) const TEMPORARY: &str = ".tmp";
/// exFAT searches a directory linearly.
const DIRECTORY_MAX_FILES: u32 = 1000;

/// The ID of a backup run, and of its snapshot. The order of IDs does not depend on a clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct RunId {
    pub(super) sequence: u32,
    pub(super) nonce: u32,
}

/// A pack or a segment. Both take their numbers from one counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct FileId {
    pub(super) run: RunId,
    pub(super) number: u32,
}

pub(super) type Record = (RunId, Kind);

/// Why a run has ended without a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Stopped,
    /// The destination had no space.
    Full,
}

impl RunId {
    fn parse(text: &str) -> Option<RunId> {
        let (sequence, nonce) = text.split_once('-')?;
        Some(RunId { sequence: sequence.parse().ok()?, nonce: u32::from_str_radix(nonce, 16).ok()? })
    }
}

impl FileId {
    fn parse(run: &str, number: &str) -> Option<FileId> {
        let run = RunId::parse(run)?;
        let number = number.parse().ok()?;
        Some(FileId { run, number })
    }

    pub(super) fn name(self, area: &str) -> String {
        format!("{area}/{}-{}/{}", self.run, self.number / DIRECTORY_MAX_FILES, self.number)
    }

    pub(super) fn from_name(name: &str) -> Option<FileId> {
        let (area, rest) = name.split_once('/')?;
        let (directory, number) = rest.split_once('/')?;
        FileId::parse(directory.rsplit_once('-')?.0, number).filter(|file| file.name(area) == name)
    }
}

pub(super) fn record_name((run, kind): Record) -> String {
    match kind {
        Kind::Start => format!("{RECORDS}/{run}.start"),
        Kind::Checkpoint(number) => format!("{RECORDS}/{run}.checkpoint-{number}"),
        Kind::Snapshot => format!("{RECORDS}/{run}.snapshot"),
        Kind::Cancellation => format!("{RECORDS}/{run}.cancelled"),
    }
}

pub(super) fn parse_record(name: &str) -> Option<Record> {
    let (run, kind) = name.split_once('/')?.1.split_once('.')?;
    let kind = match kind {
        "start" => Kind::Start,
        "snapshot" => Kind::Snapshot,
        "cancelled" => Kind::Cancellation,
        _ => Kind::Checkpoint(kind.strip_prefix("checkpoint-")?.parse().ok()?),
    };
    let record = (RunId::parse(run)?, kind);
    (record_name(record) == name).then_some(record)
}

pub(super) fn ending_name(run: RunId, ending: Ending) -> String {
    match ending {
        Ending::Stopped => format!("{RECORDS}/{run}.stopped"),
        Ending::Full => format!("{RECORDS}/{run}.full"),
    }
}

pub(super) fn parse_ending(name: &str) -> Option<(RunId, Ending)> {
    let run = RunId::parse(name.split_once('/')?.1.split_once('.')?.0)?;
    let endings = [Ending::Stopped, Ending::Full];
    let ending = endings.into_iter().find(|ending| ending_name(run, *ending) == name)?;
    Some((run, ending))
}

/// The prefix of the repository that an object would belong to, if its key ends like the name of a repository's file.
pub(crate) fn repository_prefix(key: &str) -> Option<&str> {
    let is_file = |name: &str| {
        let is_data = [PACKS, CATALOGUE, RETIRED].iter().any(|area| name.split('/').next() == Some(area));
        (is_data && FileId::from_name(name).is_some()) || parse_record(name).is_some() || parse_ending(name).is_some()
    };
    // A name has at most three components.
    let starts = key.rmatch_indices('/').map(|(index, _)| index + 1).chain([0]);
    let start = starts.take(3).find(|start| is_file(&key[*start..]))?;
    Some(&key[..start])
}

/// The run that a temporary file belongs to.
pub(super) fn parse_temporary(name: &str) -> Option<RunId> {
    let name = name.strip_suffix(TEMPORARY)?;
    let of_record = parse_record(name).map(|(run, _)| run);
    let of_record = of_record.or(parse_ending(name).map(|(run, _)| run));
    of_record.or(FileId::from_name(name).map(|file| file.run))
}

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08}-{:08x}", self.sequence, self.nonce)
    }
}

impl From<RunId> for String {
    fn from(run: RunId) -> String {
        run.to_string()
    }
}

impl TryFrom<String> for RunId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<RunId, Self::Error> {
        RunId::parse(&text).ok_or("invalid snapshot ID")
    }
}

impl From<FileId> for String {
    fn from(file: FileId) -> String {
        format!("{}/{}", file.run, file.number)
    }
}

impl TryFrom<String> for FileId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<FileId, Self::Error> {
        let file = text.split_once('/').and_then(|(run, number)| FileId::parse(run, number));
        file.ok_or("invalid file ID")
    }
}
