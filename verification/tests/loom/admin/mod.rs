//! Redundancy surveys, which concurrent callers share.

#[path = "../../../../node/admin/src/status/survey.rs"]
mod survey;

use std::sync::Arc;

use loom::future::block_on;

use crate::cluster::Coordinator;
use crate::{explore, spawn};
use survey::{QUICK, Surveys};

/// Detects: subscribing after checking for a result; starting a second survey just after the first has finished; waking
/// callers before the result is stored.
#[test]
fn concurrent_callers_share_one_survey() {
    explore(2, || {
        let (surveys, coordinator) = (Arc::new(Surveys::default()), Arc::new(Coordinator::new()));
        let other = {
            let (surveys, coordinator) = (surveys.clone(), coordinator.clone());
            spawn(move || block_on(surveys.newest(&coordinator, QUICK)).is_some())
        };
        assert!(block_on(surveys.newest(&coordinator, QUICK)).is_some());
        assert!(other.join().unwrap());
        assert_eq!(coordinator.assessments(), 1);
    });
}
