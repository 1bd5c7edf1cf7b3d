//! The program `trellis`.

use std::process::ExitCode;

/// A request allocates some hundred times, and often frees in another thread: glibc's allocator takes a tenth of its time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    trellis_node::cli::run()
}
