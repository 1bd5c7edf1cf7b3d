//! `durable`: with group commit and crashes, no reply exposes unflushed state.
//!
//! [`crate::operations::script`] explains the scripts.

use stateright::Property;

use trellis_spec::register::WriteMode;

use super::{Claim, Mutant, Size};
use crate::worlds::rows::{Clocks, Disks, State, World};

pub(super) fn claim() -> Claim {
    Claim {
        name: "durable",
        sentence: "With group commit, histories satisfy the specification even if replicas crash and lose unflushed writes, \
             because every reply waits until all the state that it read has been flushed.",
        source: "own; easy to overlook for reads",
        sizes: vec![
            Size::small("W|RR", "strict, one crash", 4_012, group_commit).took(0),
            Size::small("INM|R", "one crash", 2_324, group_commit).took(0),
            Size::large("W|W|R", "strict, one crash", 2_487_702, group_commit),
            Size::long_breadth_first("W|INM|R", "strict, one crash, clocks in order", group_commit_ordered),
        ],
        mutants: vec![Mutant::configured(
            "dirty-read",
            "the reply to a read waits until the state that it reports has been flushed",
            Size::breadth_first("W|RR", "strict, one crash", dirty_reads),
        )],
    }
}

fn group_commit(world: &mut World) {
    world.mode = WriteMode::Strict;
    world.disks = Disks::Grouped { crashes: 1 };
    world.claims = vec![Property::sometimes("a replica crashed", |_, state: &State| state.crashes > 0)];
}

fn group_commit_ordered(world: &mut World) {
    group_commit(world);
    world.clocks = Clocks::InOrder;
}

fn dirty_reads(world: &mut World) {
    group_commit(world);
    world.disks = Disks::Dirty { crashes: 1 };
}
