//! Counts the objects in a data directory, without the node's own counters.
//!
//! Each object has one *row*, a metadata record, which a replica stores in a [`Cell`] together with its Paxos state.

use std::io;
use std::path::Path;

use trellis_cluster::decode;
use trellis_env::Env;
use trellis_spec::register::Cell;
use trellis_spec::row::Row;
use trellis_storage::{DataDirectory, DiskRows, Rows, RowsConfig};

use super::{Cluster, ClusterError, io_error};
use crate::stored::ROWS;

const PAGE_ROWS: usize = 10_000;

impl Cluster {
    /// The number of object rows that a stopped server stores, including those that it no longer serves.
    pub(crate) fn stored_objects(&self, member: usize) -> Result<u64, ClusterError> {
        count_objects(&self.data_directory(member)?).map_err(io_error("reading the rows of a stopped node"))
    }

    /// The size in bytes of a server's commit log, including garbage.
    pub(crate) fn log_bytes(&self, member: usize) -> Result<u64, ClusterError> {
        let segments = std::fs::read_dir(self.data_directory(member)?.join("rows/log"));
        let segments = segments.map_err(io_error("listing a commit log"))?.flatten();
        Ok(segments.flat_map(|file| file.metadata()).map(|file| file.len()).sum())
    }
}

fn count_objects(directory: &Path) -> io::Result<u64> {
    let data = DataDirectory::open(directory).map_err(io::Error::other)?;
    let (rows, _) = DiskRows::open(&data, RowsConfig::default(), Env::real().random).map_err(io::Error::other)?;
    let mut from = vec![ROWS];
    let mut objects = 0;
    loop {
        let page = rows.scan(&from, &[ROWS + 1], PAGE_ROWS).map_err(io::Error::other)?.value;
        let Some((last, _)) = page.last() else {
            return Ok(objects);
        };
        from = [&last[..], &[0]].concat();
        for (_, value) in &page {
            let cell: Cell<Row> = decode(value).map_err(io::Error::other)?;
            let row = cell.accepted.as_ref().and_then(|accepted| accepted.content.live());
            objects += u64::from(row.and_then(Row::object).is_some());
        }
    }
}
