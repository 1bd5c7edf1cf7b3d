//! Searches for a smaller run that fails in the same way.

use super::setup::{Scale, Setup};
use crate::simulation::{Run, run};

/// The total number of runs to try.
const RUNS_MAX: usize = 200;
/// The seeds to try at each smaller scale. Reducing the scale changes the random choices of a seed, so the anomaly may
/// appear only with another seed.
const SEEDS_PER_SCALE: u64 = 6;

/// Returns the smallest run found that fails in the same way as `bad`, or `None` if no smaller run does.
pub fn shrink(bad: &Run) -> Option<Run> {
    let (mut smallest, mut scale, mut runs_left) = (None, bad.setup.scale.clone(), RUNS_MAX);
    while let Some(run) = smaller(bad, &scale, &mut runs_left) {
        scale = run.setup.scale.clone();
        smallest = Some(run);
    }
    smallest
}

/// Whether `tried` fails in the same way as `bad`.
fn is_alike(bad: &Run, tried: &Run) -> bool {
    let shows_the_same = bad.kinds.is_empty() == tried.kinds.is_empty() && bad.kinds.is_superset(&tried.kinds);
    !tried.is_good() && tried.ending == bad.ending && shows_the_same
}

fn smaller(bad: &Run, scale: &Scale, runs_left: &mut usize) -> Option<Run> {
    for scale in scale.smaller() {
        for number in 0..SEEDS_PER_SCALE {
            *runs_left = runs_left.checked_sub(1)?;
            let (seed, scale) = (bad.setup.seed.wrapping_add(number), scale.clone());
            let tried = run(Setup {
                seed,
                scale,
                ..bad.setup.clone()
            });
            if is_alike(bad, &tried) {
                return Some(tried);
            }
        }
    }
    None
}
