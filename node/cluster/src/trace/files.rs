//! Files of a trace: parts of bounded size in one folder, the oldest of which make room for new ones.

use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use trellis_spec::quorum::NodeId;

use super::queue::Handed;
use super::recorder::{Recorder, count};

/// What all files of a node may take together unless something else is said.
pub const TRACE_MAX_BYTES: u64 = 1 << 30;
/// Of a hundred rows, so many are recorded unless something else is said: that keeps the cost below five percent.
pub const TRACE_PERCENT: u8 = 3;
/// They are removed one by one, so there must be some.
const PARTS: u64 = 8;
/// What is recorded is written to a file after so long at most.
const WRITE_INTERVAL_MS: u64 = 200;
/// What waits for the thread that writes it.
pub const WAITING_MAX_BYTES: usize = 1 << 20;
/// How the names of files end.
const ENDING: &str = "trace";

/// Where a node writes its trace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceSettings {
    /// The folder; nodes may share it.
    pub folder: PathBuf,
    /// What all files of this node may take together.
    pub max_bytes: u64,
    /// How many of a hundred rows are recorded. A row is recorded by all nodes or none.
    pub percent: u8,
}

/// The thread that writes a trace. Dropping it writes what was recorded and ends it, as a crash would; it never says
/// that the node stopped in order.
pub struct TraceFiles {
    recorder: Arc<Recorder>,
    thread: Option<JoinHandle<()>>,
}

impl TraceFiles {
    /// Begins to write the trace of a node in this life, which no other life of it has.
    pub fn start(node: NodeId, life: u64, settings: &TraceSettings) -> io::Result<Self> {
        let recorder = Recorder::new(node, life, WAITING_MAX_BYTES, settings.percent);
        let mut parts = Parts::open(recorder.clone(), settings)?;
        let write = move || while parts.write_some() {};
        let thread = std::thread::Builder::new().name("trace".to_owned()).spawn(write)?;
        Ok(TraceFiles {
            recorder,
            thread: Some(thread),
        })
    }

    /// Who takes the records.
    pub fn recorder(&self) -> Arc<Recorder> {
        self.recorder.clone()
    }

    /// Writes the end of a trace from which nothing is missing.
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

/// The parts of one node.
pub struct Parts {
    recorder: Arc<Recorder>,
    folder: PathBuf,
    max_bytes: u64,
    /// The number in the name of the next file; it goes on where the node's last life left off.
    next_number: u64,
    pub part: u32,
    /// The part that is being written, and what was written behind its opening.
    pub open: Option<(File, u64)>,
    /// Records that could not be written since the last that could.
    pub lost: u64,
    is_failing: bool,
    /// For what is recorded while something is written.
    spare: Vec<u8>,
}

impl Parts {
    pub fn open(recorder: Arc<Recorder>, settings: &TraceSettings) -> io::Result<Self> {
        std::fs::create_dir_all(&settings.folder)?;
        let mut parts = Parts {
            recorder,
            folder: settings.folder.clone(),
            max_bytes: settings.max_bytes,
            next_number: 0,
            part: 0,
            open: None,
            lost: 0,
            is_failing: false,
            spare: Vec::new(),
        };
        parts.next_number = parts.present()?.last().map_or(1, |(number, ..)| number + 1);
        parts.begin()?;
        Ok(parts)
    }

    /// Writes what there is; whether there will be more.
    pub fn write_some(&mut self) -> bool {
        let (most, spare) = (
            Duration::from_millis(WRITE_INTERVAL_MS),
            std::mem::take(&mut self.spare),
        );
        let Handed {
            mut frames,
            lost,
            is_last,
        } = self.recorder.queue.take_after(most, spare);
        let recorded = frames.len();
        if lost > 0 {
            frames = self.recorder.going_on(frames, lost);
        }
        if let Err(error) = self.write(&frames) {
            self.lost += count(&frames[..recorded]) + lost;
            // What the file ends with is not known; the next part says where it goes on.
            self.open = None;
            if !self.is_failing {
                tracing::warn!(folder = %self.folder.display(), %error, "cannot write the trace; it will have a gap");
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
        let has_room = |(_, written): &(File, u64)| written + length <= self.max_bytes / PARTS;
        if !self.open.as_ref().is_some_and(has_room) {
            self.begin()?;
        }
        let (file, written) = self.open.as_mut().ok_or(io::ErrorKind::NotFound)?;
        file.write_all(frames)?;
        *written += length;
        self.is_failing = false;
        Ok(())
    }

    /// Begins a part, and makes room for it.
    pub fn begin(&mut self) -> io::Result<()> {
        self.open = None;
        let opening = self.opening();
        let room = self.max_bytes / PARTS + opening.len() as u64;
        let mut present = self.present()?;
        let mut total: u64 = present.iter().map(|(_, _, length)| length).sum();
        present.reverse();
        while total + room > self.max_bytes
            && let Some((_, path, length)) = present.pop()
        {
            std::fs::remove_file(path)?;
            total -= length;
        }
        let path = self.folder.join(name(self.recorder.node(), self.next_number));
        // It holds names and metadata of objects.
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;
        if let Err(error) = file.write_all(&opening) {
            // The next try takes the same name.
            std::fs::remove_file(path)?;
            return Err(error);
        }
        // The opening takes no room from what follows: else one that is as long as a part would make a part of each write.
        self.open = Some((file, 0));
        self.lost = 0;
        self.next_number += 1;
        self.part += 1;
        Ok(())
    }

    /// How the next part begins.
    fn opening(&self) -> Vec<u8> {
        let opening = self.recorder.opening(self.part);
        match self.part {
            0 => opening,
            _ => self.recorder.going_on(opening, self.lost),
        }
    }

    /// The node's files with their numbers and lengths, oldest first.
    fn present(&self) -> io::Result<Vec<(u64, PathBuf, u64)>> {
        let mut present = Vec::new();
        for entry in std::fs::read_dir(&self.folder)? {
            let entry = entry?;
            if let Some(number) = number(&entry.path(), self.recorder.node()) {
                present.push((number, entry.path(), entry.metadata()?.len()));
            }
        }
        present.sort();
        Ok(present)
    }
}

pub fn name(node: NodeId, number: u64) -> String {
    format!("{:016x}-{number:010}.{ENDING}", node.0)
}

/// The number in the name of a node's file.
pub fn number(path: &Path, of: NodeId) -> Option<u64> {
    let is_ours = path.extension() == Some(OsStr::new(ENDING));
    let (node, number) = path.file_stem().filter(|_| is_ours)?.to_str()?.split_once('-')?;
    (u64::from_str_radix(node, 16) == Ok(of.0)).then(|| number.parse().ok())?
}
