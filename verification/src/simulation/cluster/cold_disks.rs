//! Makes some reads of rows miss the page cache, so that the nodes have to load the data and repeat their work.
//!
//! A read that could wait for the disk under a partition's lock fails the run.

use std::time::Duration;

use trellis_env::Env;
use trellis_storage::ColdCache;

use super::SimulatedCluster;
use crate::simulation::Feature;
use crate::simulation::config::params::Params;
use crate::simulation::config::profile::Pace;

/// The possible percentages of reads that miss.
const MISS_PERCENTS: [u8; 3] = [10, 50, 100];
/// The longest time for which one load occupies a disk. It is short enough for the disk to keep up with the clients.
const SEEK_MAX: Duration = Duration::from_micros(500);

/// Whether reads miss in this run. In a bucket of thousands of keys, one scan spans hundreds of the simulation's tiny
/// index tables, and starts over for each of them. Such a run would take minutes.
pub(super) fn is_enabled(params: &Params) -> bool {
    params.has(Feature::ColdDisks) && params.pace != Pace::Plenty
}

impl SimulatedCluster {
    /// Draws the behaviour of a node's cache until its next start.
    pub(super) fn cool_disk(&self, index: usize, env: &Env) {
        if self.has_cold_disks {
            let seed = env.random_u64();
            self.row_disk(index).set_cold_cache(Some(ColdCache {
                miss_percent: MISS_PERCENTS[seed as usize % MISS_PERCENTS.len()],
                seek: self.simulation.draw_duration(SEEK_MAX),
                seed,
                is_strict: false,
            }));
        }
    }

    /// The number of times that a node has waited for its current disk to load data.
    pub(in crate::simulation) fn disk_loads(&self) -> u64 {
        (0..self.len()).map(|index| self.row_disk(index).loads()).sum()
    }
}
