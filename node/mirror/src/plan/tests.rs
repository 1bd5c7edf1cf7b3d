//! Plans are executed on a model of a versioned bucket, with histories from fixed seeds.

use fastrand::Rng;

use super::{MARKER, Plan, Policy, Slot, plan};

const SEEDS: u64 = 1000;
const HOUR_MS: u64 = 3_600_000;

/// A key in both buckets.
#[derive(Clone, Debug)]
struct World {
    source: Vec<Slot>,
    destination: Vec<Slot>,
    policy: Policy,
    /// How far the destination's clock is behind that of the source.
    lag_ms: u64,
}

impl World {
    fn new(keeps_times: bool) -> World {
        let policy = Policy {
            mirrors_history: true,
            keeps_times,
            overwrites: false,
            deletes: false,
            now_ms: 1000 * HOUR_MS + 1,
        };
        World { source: Vec::new(), destination: Vec::new(), policy, lag_ms: 0 }
    }

    /// A version with the next time. Times are odd, so that none appears to be rounded to seconds.
    fn slot(&mut self, content: u32) -> Slot {
        self.policy.now_ms += 2;
        let modified_ms = self.policy.now_ms;
        Slot { content, modified_ms }
    }

    fn write(&mut self, contents: impl IntoIterator<Item = u32>) {
        for content in contents {
            let slot = self.slot(content);
            self.source.push(slot);
        }
    }

    /// Writes a few versions and delete markers, many with equal content.
    fn write_random(&mut self, random: &mut Rng) {
        let count = random.usize(..5);
        self.write((0..count).map(|_| random.u32(..3)));
    }

    fn plan(&self) -> Plan {
        plan(&self.source, &self.destination, &self.policy)
    }

    /// Executes at most `limit` requests of the plan, and returns their number.
    fn run(&mut self, limit: usize) -> usize {
        let plan = self.plan();
        let copies = self.source[plan.first_copy..].to_vec();
        let removals = if plan.deletes_extra { plan.extra } else { Vec::new() };
        for original in copies.iter().take(limit) {
            let mut copy = self.slot(original.content);
            copy.modified_ms -= self.lag_ms;
            if self.policy.keeps_times && original.content != MARKER && !plan.is_restoration {
                let previous = self.destination.iter().rfind(|slot| slot.content != MARKER);
                copy.modified_ms = original.modified_ms.max(previous.map_or(0, |slot| slot.modified_ms + 1));
            }
            self.destination.push(copy);
        }
        for index in removals.iter().take(limit.saturating_sub(copies.len())).rev() {
            self.destination.remove(*index);
        }
        limit.min(copies.len() + removals.len())
    }
}

fn contents(slots: &[Slot]) -> Vec<u32> {
    slots.iter().map(|slot| slot.content).collect()
}

fn for_each_seed(check: impl Fn(World, &mut Rng)) {
    for seed in 0..SEEDS {
        check(World::new(seed % 2 == 0), &mut Rng::with_seed(seed));
    }
}

#[test]
fn interruption_at_any_step_leaves_no_duplicate_even_with_a_lagging_clock() {
    for_each_seed(|mut world, random| {
        if !world.policy.keeps_times && random.bool() {
            world.lag_ms = 600_000;
        }
        for _ in 0..3 {
            world.write_random(random);
            let remaining = world.source.len() - world.destination.len();
            for steps in 0..=remaining {
                let mut interrupted = world.clone();
                assert_eq!(interrupted.run(steps), steps);
                assert_eq!(interrupted.run(usize::MAX), remaining - steps, "{world:?}");
                assert_eq!(contents(&interrupted.destination), contents(&world.source), "{world:?}");
            }
            world.run(random.usize(..=remaining));
        }
    });
}

#[test]
fn versions_that_expire_in_the_source_stay_and_each_new_one_is_copied_once() {
    for_each_seed(|mut world, random| {
        let mut history = Vec::new();
        for _ in 0..4 {
            world.policy.now_ms += HOUR_MS;
            let known = world.source.len();
            world.write_random(random);
            history.extend(contents(&world.source[known..]));
            world.source.drain(..random.usize(..=known));
            world.run(usize::MAX);
            assert_eq!(contents(&world.destination), history, "{world:?}");
        }
    });
}

#[test]
fn versions_that_expire_in_the_destination_are_reported_and_not_copied_again() {
    for_each_seed(|mut world, random| {
        // Without kept times, only their content distinguishes versions.
        let keeps_times = world.policy.keeps_times;
        world.write((1..8).map(|number| if keeps_times { random.u32(1..3) } else { number }));
        world.run(usize::MAX);
        let expired = random.usize(..7);
        world.destination.drain(..expired);
        assert_eq!(world.plan().missing, (0..expired).collect::<Vec<_>>(), "{world:?}");
        assert_eq!(world.run(usize::MAX), 0, "{world:?}");
    });
}

#[test]
fn any_changes_converge_to_the_current_version_and_only_deletion_removes_versions() {
    for_each_seed(|mut world, random| {
        (world.policy.overwrites, world.policy.deletes) = (true, random.bool());
        for _ in 0..4 {
            world.policy.now_ms += HOUR_MS;
            world.write_random(random);
            world.source.retain(|_| random.u8(..5) > 0);
            world.destination.retain(|_| random.u8(..8) > 0);
            if random.u8(..4) == 0 {
                let foreign = world.slot(9);
                world.destination.push(foreign);
            }
            let before = world.destination.clone();
            let copies = world.source.len() - world.plan().first_copy;
            // Until the deletions start, an interruption adds no copy to the plan.
            let steps = world.run(random.usize(..4));
            let remaining = world.source.len() - world.plan().first_copy;
            assert!(steps > copies || steps + remaining <= copies, "{world:?}");
            world.run(usize::MAX);
            assert!(world.policy.deletes || world.destination.starts_with(&before));
            if let Some(current) = world.source.last() {
                assert_eq!(contents(&world.destination).last(), Some(&current.content), "{world:?}");
            }
            assert_eq!(world.clone().run(usize::MAX), 0, "{world:?}");
            assert!(!world.policy.deletes || world.plan().extra.is_empty(), "{world:?}");
        }
    });
}

#[test]
fn version_whose_copy_may_exist_among_gaps_is_a_conflict_and_never_a_duplicate() {
    for_each_seed(|mut world, random| {
        // The time in the source of each version in the destination, which identifies its original.
        let mut origins: Vec<u64> = Vec::new();
        for _ in 0..5 {
            world.policy.now_ms += random.u64(..2) * HOUR_MS;
            world.write_random(random);
            world.source.retain(|_| random.u8(..10) > 0);
            for index in (0..origins.len()).rev().filter(|_| random.u8(..6) == 0) {
                world.destination.remove(index);
                origins.remove(index);
            }
            let plan = world.plan();
            let before = world.clone();
            let count = world.run(random.usize(..6));
            // A destination with exactly the first versions of the source is completed to the history of the source.
            let paired: Vec<u32> = plan.pairs.iter().map(|pair| world.destination[pair.1].content).collect();
            let is_prefix = paired == contents(&world.source[..plan.first_copy]);
            for original in &world.source[plan.first_copy..][..count] {
                let copy = origins.iter().position(|origin| *origin == original.modified_ms);
                let stands_in = |copy: usize| is_prefix && plan.pairs.iter().any(|pair| pair.1 == copy);
                assert!(copy.is_none_or(stands_in), "{before:?}");
                origins.push(original.modified_ms);
            }
        }
    });
}

#[test]
fn ambiguous_history_is_copied_only_if_it_may_be_overwritten() {
    let mut world = World::new(false);
    world.write([9, 1, 2, 1]);
    world.run(usize::MAX);
    world.destination.drain(..3);
    assert!(world.plan().is_ambiguous);
    assert_eq!(world.run(usize::MAX), 0);
    world.policy.overwrites = true;
    assert_eq!([world.run(usize::MAX), world.run(usize::MAX)], [2, 0]);
    assert_eq!(contents(&world.destination), [1, 2, 1]);
}

#[test]
fn second_run_adds_nothing_after_a_restoration_or_a_deletion_among_equal_versions() {
    let slots = |versions: &[(u32, u64)]| {
        let slot = |&(content, modified_ms): &(u32, u64)| Slot { content, modified_ms };
        versions.iter().map(slot).collect::<Vec<_>>()
    };
    let restoration = (
        slots(&[(MARKER, 3), (MARKER, 5), (1, 9), (1, 21)]),
        slots(&[(MARKER, 13), (1, 23), (1, 27), (MARKER, 29), (2, 31)]),
    );
    let deletion = (
        slots(&[(MARKER, 5), (2, 7), (2, 9), (MARKER, 19), (2, 21)]),
        slots(&[(1, 3), (2, 9), (MARKER, 27), (2, 26), (2, 27)]),
    );
    for (histories, deletes) in [(restoration, false), (deletion, true)] {
        let mut world = World::new(deletes);
        (world.source, world.destination) = histories;
        (world.policy.overwrites, world.policy.deletes) = (true, deletes);
        assert!(world.run(usize::MAX) > 0);
        assert_eq!(world.run(usize::MAX), 0, "{world:?}");
    }
}

#[test]
fn newer_version_in_the_destination_is_a_conflict_unless_it_may_be_overwritten() {
    for keeps_times in [false, true] {
        let mut world = World::new(keeps_times);
        world.write([1]);
        world.run(usize::MAX);
        let foreign = world.slot(9);
        world.destination.push(foreign);
        assert!(world.plan().has_conflict);
        assert_eq!(world.run(usize::MAX), 0);

        let mut overwritten = world.clone();
        overwritten.policy.overwrites = true;
        assert_eq!([overwritten.run(usize::MAX), overwritten.run(usize::MAX)], [1, 0]);
        assert_eq!(contents(&overwritten.destination), [1, 9, 1]);

        world.write([2]);
        world.run(usize::MAX);
        assert_eq!(contents(&world.destination), [1, 9, 2]);
    }
}

#[test]
fn source_without_versions_never_deletes_the_history_of_the_destination() {
    let mut world = World::new(false);
    world.write([1, 2]);
    world.run(usize::MAX);
    world.source.clear();
    world.policy.mirrors_history = false;
    assert!(!world.plan().deletes_key);
    world.policy.deletes = true;
    let plan = world.plan();
    assert!(plan.deletes_key && !plan.deletes_extra);
}

#[test]
fn version_from_the_future_is_not_copied_again() {
    let mut world = World::new(false);
    world.write([1]);
    world.source[0].modified_ms += 1000 * HOUR_MS;
    assert_eq!([world.run(usize::MAX), world.run(usize::MAX)], [1, 0]);
}

#[test]
fn long_history_of_equal_versions_and_markers_is_aligned() {
    let mut world = World::new(false);
    world.write((0..100_000).map(|number| number % 2));
    world.run(60_001);
    let plan = world.plan();
    assert_eq!((plan.first_copy, plan.missing.len(), plan.extra.len()), (60_001, 0, 0));
}
