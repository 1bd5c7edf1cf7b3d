//! Redundancy surveys, in which a node queries all others for the state of their replicas. Concurrent callers share one
//! survey.

#[path = "../../../../node/admin/src/status/redundancy/survey.rs"]
mod survey;

use std::sync::Arc;

use loom::future::block_on;

use crate::cluster::Coordinator;
use crate::{explore, spawn};
use survey::{HEALTH_CHECK_WAIT, Surveys};

/// This test detects the following bugs: subscribing after checking for a result; starting a second survey just after
/// the first has finished; waking callers before the result is stored.
#[test]
fn concurrent_callers_share_one_survey() {
    explore(2, || {
        let surveys = Arc::new(Surveys::default());
        let coordinator = Arc::new(Coordinator::new());
        let other = {
            let surveys = surveys.clone();
            let coordinator = coordinator.clone();
            spawn(move || block_on(surveys.newest(&coordinator, HEALTH_CHECK_WAIT)).is_some())
        };
        assert!(block_on(surveys.newest(&coordinator, HEALTH_CHECK_WAIT)).is_some());
        assert!(other.join().unwrap());
        assert_eq!(coordinator.assessments(), 1);
    });
}
