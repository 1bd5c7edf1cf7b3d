//! Checks that a cluster which waits for its operator causes little more traffic than an idle one.
//!
//! Such a run has no routine sweeps or scrubs, suspends the checks of the status while it measures, and ignores the
//! messages between garbage collectors.

use std::time::Duration;

use super::Lasting;
use crate::simulation::records::traffic::TRAFFIC_BYTES;

/// The idle traffic is measured for two repair intervals.
const IDLE_MINUTES: u32 = 1;
/// The time in which the repairs that can succeed finish, and the others back off.
const SETTLE_TIME: Duration = Duration::from_secs(180);
/// The measurement ends at more than twice the age at which it starts, so it includes a retry of every repair that
/// does not wait for an event.
const WAITING_MINUTES: u32 = 4;
const MINUTE: Duration = Duration::from_secs(60);
/// The highest permitted ratio to the traffic of an idle cluster.
const FACTOR_MAX: u64 = 10;

impl Lasting<'_> {
    /// The mean number of bytes per minute.
    async fn measure_traffic(&self, minutes: u32) -> u64 {
        // The queries of the simulation's own monitor are not part of a cluster's traffic.
        self.world.status_pause.set(true);
        let before = self.world.counters.get(TRAFFIC_BYTES);
        self.world.sim.sleep(MINUTE * minutes).await;
        self.world.status_pause.set(false);
        (self.world.counters.get(TRAFFIC_BYTES) - before) / u64::from(minutes)
    }

    /// Measures the healthy cluster, if the run checks the traffic.
    pub(super) async fn measure_idle_traffic(&mut self) {
        if self.plan.checks_traffic {
            // The first comparisons after a write or a layout change are not routine.
            self.world.sim.sleep(MINUTE).await;
            self.idle_bytes = Some(self.measure_traffic(IDLE_MINUTES).await);
        }
    }

    /// A run that checks the traffic has no routine scrubs, which would find corrupt rows and verify the disks.
    pub(super) fn request_scrubs(&self) {
        if self.plan.checks_traffic {
            for node in self.world.running_nodes() {
                self.world.cluster.request_repairs(node);
            }
        }
    }

    pub(super) async fn wait_for_operator(&self) -> Result<(), String> {
        let Some(idle_bytes) = self.idle_bytes else {
            return Ok(());
        };
        self.request_scrubs();
        self.world.sim.sleep(SETTLE_TIME).await;
        let bytes = self.measure_traffic(WAITING_MINUTES).await;
        let comparison = format!("{bytes} bytes per minute, and {idle_bytes} when it was idle");
        self.log(format!("the waiting cluster has sent {comparison}"));
        self.world.counters.count("lasting: a cluster waited for its operator");
        if bytes <= FACTOR_MAX * idle_bytes {
            Ok(())
        } else {
            Err(format!("a cluster that waits for its operator sends {comparison}"))
        }
    }
}
