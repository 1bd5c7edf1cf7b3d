//! Busy keys on a healthy cluster.

use trellis_verification::simulation::{Setup, run};

#[test]
fn no_read_or_listing_fails_beside_hot_keys_and_mass_deletions() {
    // The three seeds select versioning that is off, suspended and enabled, respectively. In the second run, the writes
    // are conditional.
    for (seed, nodes) in [(1, 3), (2, 4), (3, 3)] {
        let mut setup = Setup::busy(seed, nodes);
        setup.scale.fault_time_max_s = 0;
        let run = run(setup);
        assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
        assert!(run.counters.get("a request held its key") > 0, "{}", run.counters);
    }
}
