//! Detects that the process is running out of file descriptors.

use std::fs::read_dir;

use rustix::process::{Resource, getrlimit};
use trellis_storage::StorageFault;

use crate::status::verdict::problem::{Problem, ProblemCode};

/// The share of the limit at which the status warns. Client connections are limited from 87.5% on.
const WARNING_PERCENT: u64 = 80;

/// The warning, if few descriptors are free. It omits their number, so that it is logged only once.
pub(crate) fn warning() -> Option<Problem> {
    let limit = getrlimit(Resource::Nofile).current?;
    let is_nearly_exhausted = match read_dir("/proc/self/fd") {
        Ok(open) => open.count() as u64 * 100 / WARNING_PERCENT >= limit,
        Err(error) => StorageFault::temporary(&error) == Some(StorageFault::NoDescriptors),
    };
    is_nearly_exhausted.then(|| {
        let summary = format!(
            "this node is running out of file descriptors (the limit is {limit}), so new connections may have to wait"
        );
        let action = "check for clients that leak connections, or raise the limit with `LimitNOFILE=` or `ulimit -n`";
        Problem::new(ProblemCode::DescriptorsLow, summary, action)
    })
}
