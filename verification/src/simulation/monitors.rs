//! The checks that run beside the faults of every profile. The [check of removals](super::removals) is not among
//! them, because it is part of each node's stores.

use futures_util::future::{LocalBoxFuture, pending};

use super::checks::status;
use super::workloads::{Workloads, if_any};
use super::{World, inspection};

/// Runs the monitors for as long as `course` takes.
pub(super) async fn watch_during<T>(world: &World, workloads: &Workloads, course: LocalBoxFuture<'_, T>) -> T {
    // The guarantees of shares do not hold beyond the tolerance.
    let shares = workloads.shares.as_ref().filter(|_| !world.params.has_disasters);
    let course = async {
        match shares {
            Some(shares) => shares.watch_during(course).await,
            None => course.await,
        }
    };
    let monitors = async {
        let disks = world.params.inspects_disks.then(|| inspection::run(world));
        tokio::join!(if_any(disks), Box::pin(status::poll(world)));
        // A monitor ends when it has failed the run.
        pending().await
    };
    tokio::select! {
        biased;
        result = course => result,
        result = monitors => result,
    }
}
