//! The file `reports`: the last positions that this node reported to the peers that it cannot reach.
//!
//! A process keeps its [last reports](trellis_spec::incarnation::was_reported) in memory. One that was rolled back may
//! restart before it reaches the peer that would detect this, so it *seals* its last report when a greeting fails.
//! While a sealed report may be on disk, the process reports no later position to that peer.
//!
//! The file has a line `KEY LIFE COMMITS` for each sealed report, after a line with the version of the last adoption.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use trellis_env::secret_file;
use trellis_link::PeerId;
use trellis_locks::Mutex;
use trellis_spec::incarnation::Position;
use trellis_spec::layout::LayoutVersion;

use super::logs::{PeerLogs, parse_line};

const FILE: &str = "reports";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Contents {
    adoption: LayoutVersion,
    /// The sealed commit for each peer and incarnation.
    sealed: BTreeMap<(PeerId, u64), u64>,
}

/// The sealed reports and their file. The default has no file.
#[derive(Debug, Clone, Default)]
pub struct StoredReports {
    current: Contents,
    /// All reports that may be in the file. A write that is in progress or has failed may have taken effect.
    on_disk: BTreeMap<(PeerId, u64), u64>,
    /// The contents of the file, if they are certain.
    saved: Option<Contents>,
    file: Option<PathBuf>,
}

impl StoredReports {
    /// Reads the reports in the directory of the file `sibling`. An unreadable file counts as empty, which weakens the
    /// check, but rejects no directory.
    pub(super) fn load(sibling: &Path) -> Self {
        let file = sibling.with_file_name(FILE);
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let current = parse(&text).unwrap_or_default();
        StoredReports { on_disk: current.sealed.clone(), saved: Some(current.clone()), current, file: Some(file) }
    }

    /// The last [adoption](trellis_spec::layout::Forced::adoption) that this node has applied, or zero.
    pub(super) fn adoption(&self) -> LayoutVersion {
        self.current.adoption
    }

    pub(super) fn record_adoption(&mut self, version: LayoutVersion) {
        self.current.adoption = self.current.adoption.max(version);
    }

    /// The sealed reports to a peer.
    pub(super) fn sealed(&self, peer: PeerId) -> impl Iterator<Item = Position> {
        let reports = self.current.sealed.range((peer, 0)..=(peer, u64::MAX));
        reports.map(|(&(_, incarnation), &commits)| Position { incarnation, commits })
    }

    pub(super) fn seal(&mut self, peer: PeerId, report: Position) {
        self.current.sealed.insert((peer, report.incarnation), report.commits);
    }

    /// Removes the reports to the peers that match.
    pub(super) fn unseal(&mut self, matches: impl Fn(&PeerId) -> bool) {
        self.current.sealed.retain(|(peer, _), _| !matches(peer));
    }

    /// Whether a later start may find a sealed report of this incarnation.
    pub(super) fn may_be_sealed(&self, peer: PeerId, incarnation: u64) -> bool {
        [&self.current.sealed, &self.on_disk].iter().any(|reports| reports.contains_key(&(peer, incarnation)))
    }

    fn start_save(&mut self) -> Option<(PathBuf, Contents)> {
        let file = self.file.clone().filter(|_| self.saved.as_ref() != Some(&self.current))?;
        self.saved = None;
        self.on_disk.extend(&self.current.sealed);
        Some((file, self.current.clone()))
    }
}

/// Persists the reports if they have changed. Only one task may call this.
pub(super) async fn save(logs: &Mutex<PeerLogs>) {
    let Some((file, contents)) = logs.lock().reports.start_save() else {
        return;
    };
    let text = format(&contents);
    match tokio::task::spawn_blocking(move || secret_file::write_public(&file, &text)).await {
        Ok(Ok(())) => {
            let reports = &mut logs.lock().reports;
            (reports.on_disk, reports.saved) = (contents.sealed.clone(), Some(contents));
        }
        written => tracing::warn!(?written, "cannot persist the positions that this node has reported; retrying"),
    }
}

fn format(contents: &Contents) -> String {
    let line =
        |((peer, incarnation), commits): (&(PeerId, u64), &u64)| format!("{peer} {incarnation:016x} {commits}\n");
    let adoption = format!("{}\n", contents.adoption.0);
    [adoption].into_iter().chain(contents.sealed.iter().map(line)).collect()
}

fn parse(text: &str) -> Option<Contents> {
    // A truncated number must not be read as a smaller one.
    let mut lines = text.strip_suffix('\n')?.lines();
    let adoption = LayoutVersion(lines.next()?.parse().ok()?);
    let entry = |line| parse_line(line).map(|(peer, report)| ((peer, report.incarnation), report.commits));
    let sealed = lines.map(entry).collect::<Option<_>>()?;
    Some(Contents { adoption, sealed })
}
