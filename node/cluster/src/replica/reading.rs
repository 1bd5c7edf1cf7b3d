//! How a replica reads rows without waiting for the disk on a network thread.
//!
//! Code that serves a request, or reads while it holds the lock of a partition, is passed to one of these methods. It
//! runs again after any data that is not cached has been loaded, so it must follow the rules of
//! [`trellis_storage::cold`].

use super::Replica;
use super::fencing::ReplicaError;
use crate::common::reader;

impl Replica {
    /// Runs a step of background work.
    pub(crate) fn read<T>(&self, work: impl FnMut() -> T) -> impl Future<Output = T> {
        reader::read(self.cells.rows.as_ref(), work)
    }

    /// Runs a step of a request, unless it needs a disk that is overloaded.
    pub(crate) fn serve_read<T>(
        &self,
        mut work: impl FnMut() -> Result<T, ReplicaError>,
    ) -> impl Future<Output = Result<T, ReplicaError>> {
        self.reader.serve(0, move |_| work())
    }

    /// Like [`Self::serve_read`], for a page of at most `limit` rows. `work` gets a lower limit if the disk is slow.
    pub(crate) fn serve_page<T>(
        &self,
        limit: usize,
        work: impl FnMut(usize) -> Result<T, ReplicaError>,
    ) -> impl Future<Output = Result<T, ReplicaError>> {
        self.reader.serve(limit, work)
    }
}
