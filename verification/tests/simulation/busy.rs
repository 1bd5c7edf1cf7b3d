//! Busy keys on a healthy cluster.

use crate::runs::{Runs, passing_run};

mod deep {
    use super::*;

    #[test]
    #[ignore = "deep"]
    fn replica_that_ignores_holds_is_detected() {
        let runs = Runs::search_from(3, &["--profile busy"], 30);
        runs.assert_bug_detected("hold-ignored", &["failed on a healthy cluster"]);
    }
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn no_read_or_listing_fails_beside_hot_keys_and_mass_deletions() {
        // Three consecutive seeds select versioning that is off, suspended and enabled.
        let runs = Runs::forced([
            "--profile busy --nodes 3 --safety-max-s 0 --force busy-conditional=false",
            "--profile busy --nodes 4 --safety-max-s 0 --force busy-conditional=true",
            "--profile busy --nodes 3 --safety-max-s 0 --force busy-conditional=false",
        ]);
        runs.until(|setup| {
            let run = passing_run(setup);
            assert!(run.counters.get("a request held its key") > 0, "{}", run.counters);
            Ok(())
        });
    }
}
