//! Writes a trace as a series of files (*parts*) of bounded size, and deletes the oldest ones to stay within the size
//! limit.

use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use trellis_spec::quorum::NodeId;

use super::queue::Drained;
use super::recorder::{Recorder, count};

/// The default limit on the total size of a node's trace files.
pub const TRACE_MAX_BYTES: u64 = 1 << 30;
/// The default percentage of rows that are traced. It keeps the overhead below 5%.
pub const TRACE_PERCENT: u8 = 3;
/// The number of parts into which the size limit is divided. Space is reclaimed one part at a time.
const PARTS: u64 = 8;
/// The maximum delay before a record is written to a file.
const WRITE_INTERVAL_MS: u64 = 200;
/// The size limit of the records that wait for the writer thread.
pub const WAITING_MAX_BYTES: usize = 1 << 20;
/// The extension of trace files.
const EXTENSION: &str = "trace";

/// The location and limits of a node's trace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceSettings {
    /// The directory, which several nodes may share.
    pub directory: PathBuf,
    /// The limit on the total size of this node's files.
    pub max_bytes: u64,
    /// The percentage of rows that are traced. A row is traced by all nodes or by none.
    pub percent: u8,
}

/// The thread that writes a trace. Dropping it flushes the pending records and stops the thread, but omits the record
/// of a clean shutdown, so the trace looks like that of a crash.
pub struct TraceFiles {
    recorder: Arc<Recorder>,
    thread: Option<JoinHandle<()>>,
}

impl TraceFiles {
    /// Starts writing a node's trace. `incarnation` must be unique among the node's incarnations.
    pub fn start(node: NodeId, incarnation: u64, settings: &TraceSettings) -> io::Result<Self> {
        let recorder = Recorder::new(node, incarnation, WAITING_MAX_BYTES, settings.percent);
        let mut parts = PartWriter::open(recorder.clone(), settings)?;
        let write = move || while parts.write_some() {};
        let thread = std::thread::Builder::new().name("trace".to_owned()).spawn(write)?;
        Ok(TraceFiles { recorder, thread: Some(thread) })
    }

    /// The recorder whose records are written.
    pub fn recorder(&self) -> Arc<Recorder> {
        self.recorder.clone()
    }

    /// Ends the trace with the record of a clean shutdown.
    pub fn close(self) {
        self.recorder.close();
    }
}

impl Drop for TraceFiles {
    fn drop(&mut self) {
        self.recorder.end();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the trace writer thread failed");
        }
    }
}

/// Writes and rotates the trace files of one node.
pub struct PartWriter {
    recorder: Arc<Recorder>,
    directory: PathBuf,
    max_bytes: u64,
    /// The number in the name of the next file. It continues from the node's previous incarnation.
    next_number: u64,
    pub part: u32,
    /// The current file, and the number of bytes written after its header.
    pub open: Option<(File, u64)>,
    /// The number of records that were lost since the last successful write.
    pub lost: u64,
    is_failing: bool,
    /// The buffer that collects new records during the next write.
    spare: Vec<u8>,
}

impl PartWriter {
    pub fn open(recorder: Arc<Recorder>, settings: &TraceSettings) -> io::Result<Self> {
        std::fs::create_dir_all(&settings.directory)?;
        let mut parts = PartWriter {
            recorder,
            directory: settings.directory.clone(),
            max_bytes: settings.max_bytes,
            next_number: 0,
            part: 0,
            open: None,
            lost: 0,
            is_failing: false,
            spare: Vec::new(),
        };
        parts.next_number = parts.existing()?.last().map_or(1, |(number, ..)| number + 1);
        parts.start_part()?;
        Ok(parts)
    }

    /// Waits for records and writes them. Returns whether more can follow.
    pub fn write_some(&mut self) -> bool {
        let timeout = Duration::from_millis(WRITE_INTERVAL_MS);
        let spare = std::mem::take(&mut self.spare);
        let Drained { mut frames, lost, is_last } = self.recorder.queue.take_after(timeout, spare);
        let recorded = frames.len();
        if lost > 0 {
            frames = self.recorder.append_preamble(frames, lost);
        }
        if let Err(error) = self.write(&frames) {
            self.lost += count(&frames[..recorded]) + lost;
            // The file may end with a partial record, so the trace resumes in a new part.
            self.open = None;
            if !self.is_failing {
                tracing::warn!(directory = %self.directory.display(), %error, "cannot write the trace; it will have a gap");
            }
            self.is_failing = true;
        }
        frames.clear();
        self.spare = frames;
        !is_last
    }

    pub fn write(&mut self, frames: &[u8]) -> io::Result<()> {
        if frames.is_empty() {
            return Ok(());
        }
        let length = frames.len() as u64;
        let has_capacity = |(_, written): &(File, u64)| written + length <= self.max_bytes / PARTS;
        if !self.open.as_ref().is_some_and(has_capacity) {
            self.start_part()?;
        }
        let (file, written) = self.open.as_mut().ok_or(io::ErrorKind::NotFound)?;
        file.write_all(frames)?;
        *written += length;
        self.is_failing = false;
        Ok(())
    }

    /// Starts a new part, after deleting old parts to free its space.
    pub fn start_part(&mut self) -> io::Result<()> {
        self.open = None;
        let header = self.header();
        let needed_bytes = self.max_bytes / PARTS + header.len() as u64;
        let mut existing = self.existing()?;
        let mut total: u64 = existing.iter().map(|(_, _, length)| length).sum();
        existing.reverse();
        while total + needed_bytes > self.max_bytes
            && let Some((_, path, length)) = existing.pop()
        {
            std::fs::remove_file(path)?;
            total -= length;
        }
        let path = self.directory.join(name(self.recorder.node(), self.next_number));
        // Only the owner may read the file, because it contains object names and metadata.
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        if let Err(error) = file.write_all(&header) {
            // The next attempt uses the same name.
            std::fs::remove_file(path)?;
            return Err(error);
        }
        // The header does not count towards the size limit. Otherwise, a very long header would start a new part on
        // every write.
        self.open = Some((file, 0));
        self.lost = 0;
        self.next_number += 1;
        self.part += 1;
        Ok(())
    }

    /// The header of the next part.
    fn header(&self) -> Vec<u8> {
        let header = self.recorder.file_header(self.part);
        match self.part {
            0 => header,
            _ => self.recorder.append_preamble(header, self.lost),
        }
    }

    /// The number, path and size of each of the node's files, oldest first.
    fn existing(&self) -> io::Result<Vec<(u64, PathBuf, u64)>> {
        let mut existing = Vec::new();
        for entry in std::fs::read_dir(&self.directory)? {
            let entry = entry?;
            if let Some(number) = number(&entry.path(), self.recorder.node()) {
                existing.push((number, entry.path(), entry.metadata()?.len()));
            }
        }
        existing.sort();
        Ok(existing)
    }
}

pub fn name(node: NodeId, number: u64) -> String {
    format!("{:016x}-{number:010}.{EXTENSION}", node.0)
}

/// The number in a file's name, if it is a trace file of the node `owner`.
pub fn number(path: &Path, owner: NodeId) -> Option<u64> {
    let is_trace = path.extension() == Some(OsStr::new(EXTENSION));
    let (node, number) = path.file_stem().filter(|_| is_trace)?.to_str()?.split_once('-')?;
    (u64::from_str_radix(node, 16) == Ok(owner.0)).then(|| number.parse().ok())?
}
