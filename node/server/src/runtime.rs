//! The Tokio runtimes on which nodes run.

use std::io;
use std::sync::LazyLock;

use rustix::process::{Resource, Rlimit, getrlimit, nice, setrlimit};
use tokio::runtime::{Builder, Handle, Runtime};

/// The stack size of a thread. Unoptimised builds overflow the default of 2 MiB.
const STACK_BYTES: usize = 16 << 20;
/// When two threads compete for a CPU, this nice increment gives one of them a ninth of the other's time.
const DOWNLOADS_NICE_INCREMENT: i32 = 10;

/// Builds a runtime for nodes, and raises the limit of open files to its maximum, because every client connection uses
/// one.
pub fn runtime() -> io::Result<Runtime> {
    let limit = getrlimit(Resource::Nofile);
    let current = limit.maximum;
    // If this fails, the node logs any later failure to open a file.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    builder().build()
}

/// The low-priority runtime on which all nodes of the process send large bodies, so that the kernel schedules other
/// requests first. On Linux, each thread has its own nice value (setpriority(2)).
pub(crate) fn downloads() -> Option<Handle> {
    static DOWNLOADS: LazyLock<Option<Runtime>> = LazyLock::new(|| {
        let lower_priority = || _ = nice(DOWNLOADS_NICE_INCREMENT);
        let built = builder().thread_name("downloads").on_thread_start(lower_priority).build();
        let warn = |error: &io::Error| tracing::warn!(%error, "cannot start the download threads; downloads will share threads with other requests");
        built.inspect_err(warn).ok()
    });
    DOWNLOADS.as_ref().map(|runtime| runtime.handle().clone())
}

fn builder() -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.enable_all().thread_stack_size(STACK_BYTES);
    builder
}
