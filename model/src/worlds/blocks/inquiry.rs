//! The collector's inquiries, which determine whether a version is *dead*: whether it can never be current again. See
//! `docs/design/blocks.md`.

use trellis_spec::block::Inquiry;
use trellis_spec::register::{Fetch, Read};
use trellis_spec::row::VersionId;
use trellis_spec::stamp::Stamp;

use super::state::{Key, RowAttempt, State, object_address};
use super::{BlockWorld, Program};

impl BlockWorld {
    /// Starts an inquiry about a version, at the upload's row if the version belongs to an upload.
    pub(super) fn inquire(&self, state: &mut State, version: VersionId) {
        state.inquiries += 1;
        let until =
            state.nodes.iter().find_map(|node| node.references.get(&version)).map_or(0, |reference| reference.until);
        let pid = self.collector();
        let process = state.process(pid);
        (process.version, process.step, process.stamps) = (version, 0, 0);
        process.stamp = Stamp::ZERO;
        match self.plan.programs[usize::from(Self::client_of(version))] {
            Program::Upload | Program::Resume | Program::Finish => {
                let read = Read::new(Self::row_sets(), Fetch::Metadata);
                self.run_attempt(state, pid, Key::Upload, RowAttempt::Read(read));
            }
            Program::Put | Program::Copy | Program::Delete | Program::Abort | Program::DropBucket | Program::Change => {
                self.inquire_object(state, until);
            }
        }
    }

    /// Starts an inquiry about the collector's version at the object's row.
    pub(super) fn inquire_object(&self, state: &mut State, until: u64) {
        let pid = self.collector();
        let version = state.processes[usize::from(pid)].version;
        let inquiry = Inquiry::new(Self::row_sets(), object_address(), version, until);
        self.run_attempt(state, pid, Key::Object, RowAttempt::Inquiry(inquiry));
    }
}
