//! The libFuzzer entry point. It passes each input to the fuzz target that the environment variable `TARGET` names.

#![no_main]

use std::sync::LazyLock;

use trellis_verification::fuzz::Target;

static FUZZ_TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("TARGET").expect("TARGET names one of `trellis-fuzz --list`");
    Target::find(&name).expect("TARGET names one of `trellis-fuzz --list`")
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| (FUZZ_TARGET.feed)(data));
