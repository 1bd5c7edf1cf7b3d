//! `trellis-seeded`: the `trellis` binary with the bug and the clock skew that the environment selects. Only for tests.

use std::io::{self, Write};
use std::process::ExitCode;

use trellis_verification::defects;

/// The allocator of `trellis`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if let Err(error) = defects::select_from_environment() {
        // The exit status reports the failure even if the message cannot be written.
        let _ = writeln!(io::stderr(), "error: {error}");
        return ExitCode::from(2);
    }
    trellis_cli::run(None)
}
