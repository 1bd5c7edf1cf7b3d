//! Looks at how redundant everything is, which those who ask share.

#[path = "../../../../node/admin/src/status/survey.rs"]
mod survey;

use std::sync::Arc;

use loom::future::block_on;

use crate::cluster::Coordinator;
use crate::{explore, spawn};
use survey::{QUICK, Surveys};

/// Finds: a wait that begins after the look at what there is; a second look that begins when the first has just ended; a
/// wake-up before the result is there.
#[test]
fn all_who_ask_at_once_are_told_by_one_look() {
    explore(2, || {
        let (surveys, coordinator) = (Arc::new(Surveys::default()), Arc::new(Coordinator::new()));
        let other = {
            let (surveys, coordinator) = (surveys.clone(), coordinator.clone());
            spawn(move || block_on(surveys.newest(&coordinator, QUICK)).is_some())
        };
        assert!(block_on(surveys.newest(&coordinator, QUICK)).is_some());
        assert!(other.join().unwrap());
        assert_eq!(coordinator.looks(), 1);
    });
}
