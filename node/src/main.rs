//! The `trellis` binary.

use std::process::ExitCode;

/// A request makes a few hundred allocations and often frees them on another thread. With glibc's allocator, that costs
/// 10% of the request's time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    trellis_cli::run(trellis_commit::commit!())
}
