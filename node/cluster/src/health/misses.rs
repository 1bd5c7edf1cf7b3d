//! Tells nodes of the writes that they missed ([`crate::inventory::misses`]).

use std::time::Duration;

use futures_util::future::join_all;

use super::condition::{Inquiry, Told};
use crate::coordinator::Coordinator;

/// Misses within this time are told of together.
const GATHER: Duration = Duration::from_secs(1);

/// Who missed more meanwhile, or could not be told, is told after this long.
const TELL_AGAIN: Duration = Duration::from_secs(5);

/// Notifies nodes of the writes that they missed. Never returns.
pub(crate) async fn report_missed_writes(coordinator: &Coordinator) {
    let misses = &coordinator.replica.repairs().misses;
    loop {
        misses.news.notified().await;
        coordinator.env.clock.sleep(GATHER).await;
        loop {
            let (untold, until) = misses.to_tell();
            if untold.is_empty() {
                break;
            }
            let tell = untold.into_iter().map(|(node, partitions)| async move {
                match coordinator.calls.inquire(node, &Inquiry::Missed(partitions)).await {
                    Told::Condition(_) => misses.told(node, until, true),
                    Told::Unknown => misses.told(node, until, false),
                    // It is told when it answers again.
                    Told::Nothing => {}
                }
            });
            join_all(tell).await;
            coordinator.env.clock.sleep(TELL_AGAIN).await;
        }
    }
}
