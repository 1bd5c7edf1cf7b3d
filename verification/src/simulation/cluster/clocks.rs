//! The wall clocks of the simulated nodes.

use super::SimulatedCluster;

impl SimulatedCluster {
    /// The correct wall time.
    pub(crate) fn correct_time_us(&self) -> u64 {
        self.reference_clock.env().clock.wall_us()
    }

    /// The wall time on a node's clock.
    pub(crate) fn wall_us(&self, index: usize) -> u64 {
        self.node(index).env().clock.wall_us()
    }

    /// Sets a node's clock to an offset of `offset_us` from the correct time, and a drift of `drift_ppm`.
    pub(crate) fn set_clock(&self, index: usize, offset_us: i64, drift_ppm: i64) {
        let node = self.node(index);
        let current_offset_us =
            node.env().clock.wall_us().cast_signed() - self.reference_clock.env().clock.wall_us().cast_signed();
        node.jump_clock(offset_us - current_offset_us);
        node.set_clock_drift(drift_ppm);
    }

    /// Lets time pass by setting all clocks `ahead_us` ahead of the correct time. Also confirms the date on each node,
    /// as an operator would, because a node without peers does not otherwise trust such a jump.
    pub(crate) fn advance_clocks(&self, ahead_us: i64) {
        for (index, slot) in self.slots.iter().enumerate() {
            self.set_clock(index, ahead_us, 0);
            let running = slot.process().running().cloned();
            if let Some(node) = running {
                let confirm = async move { _ = node.confirm_date().await };
                self.node(index).env().spawner.spawn("confirm the date", Box::pin(confirm));
            }
        }
    }
}
