//! C3: unconditional writes and reads satisfy the [specification](crate::search::history).
//!
//! [`crate::operations::script`] explains the scripts. In titles, "once" marks the writes of clients, followed by the
//! [near replica](World::write_once) of each client. "Strict" and "available" are the two [`WriteMode`]s of internal
//! rows.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use crate::claim::{Claim, Mutant, Size, any_outcome};
use crate::operations::coordinator::Outcome;
use crate::operations::script::Kind;
use crate::worlds::rows::{Clocks, Deadlines, Disks, Resend, Stamps, World};

pub(crate) fn claim() -> Claim {
    Claim {
        name: "C3",
        sentence: "Unconditional writes, deletes and reads of clients are linearizable, so a write takes effect at most \
             once. The write of an internal row in available mode may take effect once per attempt, always before its \
             response.",
        source: "Attiya, Bar-Noy, Dolev 1995; the reservation is our own",
        sizes: vec![
            Size::small("W|W", "once AB", 2_624, |world| once(world, "AB")),
            Size::small("W|R;W;R", "once AB, two replicas, resends", 10_446, two_replicas),
            Size::small("W|R;W;R", "once AB, C dead, resends", 14_926, one_dead),
            Size::small("W;R|W", "once AB", 114_344, |world| once(world, "AB")),
            Size::walk("W;R|DEL;R|W;R", "once AB-, resends", 2_000, contended),
            Size::walk("W;R|W;R|W", "once AB-, C seems silent", 2_000, |world| {
                contended(world);
                world.silent = vec![2];
            }),
            Size::walk("W;R|W;R", "once AB-, one crash", 2_000, |world| {
                contended(world);
                world.disks = Disks::Grouped { crashes: 1 };
            }),
            Size { replicas: 5, ..Size::walk("W;R|W;R|R", "once AB-", 2_000, contended) },
            Size::large("W|R;W;R", "once AB, clocks in order", 227_348, |world| {
                once(world, "AB");
                world.clocks = Clocks::InOrder;
            }),
            Size::small("W|W|R", "strict", 96_592, strict).took(1),
            Size::small("W|DEL|R", "strict", 96_073, strict).took(1),
            Size::small("W|RR", "available, answers repeated", 757, resent).took(0),
            Size::small("W;R|W", "available", 86_184, available).took(1),
            Size::small("W;W|R", "available", 29_901, available).took(0),
            Size::large("W|W|R", "available", 1_424_381, available),
            Size::large("W|W|RR", "strict", 4_276_552, strict),
            Size::long_breadth_first("W|W|RR", "available, clocks in order", ordered_available),
            Size::five_replicas("W|W|RR", "available", available),
        ],
        mutants: vec![
            Mutant::named(
                "exposed-write-takes-effect-twice",
                Flaw::ExposedWriteRetries.guard(),
                Flaw::ExposedWriteRetries,
                Size::breadth_first("W|R;W;R", "once AB, two replicas, resends", two_replicas),
            ),
            Mutant::named(
                "resent-write-takes-effect-twice",
                Flaw::ResentRejectionCounts.guard(),
                Flaw::ResentRejectionCounts,
                Size::breadth_first("W|R;W;R", "once AB, two replicas, resends", two_replicas),
            ),
            Mutant::rule(Flaw::StrictWriteRetries, Size::breadth_first("W|R;W;R", "strict, clocks in order", ordered)),
            Mutant::rule(Flaw::GoesBack, Size::breadth_first("W|W|R", "strict", strict)),
            Mutant::configured(
                "stamp-reused",
                "a stamp is never used for two attempts, even if a process restarts",
                Size::breadth_first("W;W|RR", "strict", reused_stamps),
            ),
        ],
    }
}

/// Makes the writes those of clients with these near replicas. Some write must succeed under its second stamp.
pub(crate) fn once(world: &mut World, near: &str) {
    world.write_once(near);
    world.claims.push(Property::sometimes("a retried write succeeds", |world: &World, state| {
        let mut writes =
            world.entries(state).into_iter().filter(|entry| matches!(entry.kind, Kind::Write | Kind::Delete));
        writes.any(|write| write.attempts > 1 && write.outcome == Some(Outcome::Wrote))
    }));
}

/// As [`once`] for two clients on replicas and one on a gateway, with skewed clocks, resends and three stamps each.
pub(crate) fn contended(world: &mut World) {
    once(world, "AB-");
    world.clocks = Clocks::AnyOrder;
    world.resend = Resend::Allowed;
    world.retries = 2;
}

fn two_replicas(world: &mut World) {
    world.set_layouts(&[&[0, 1]]);
    once(world, "AB");
    world.resend = Resend::Allowed;
}

fn one_dead(world: &mut World) {
    once(world, "AB");
    world.dead = vec![2];
    world.resend = Resend::Allowed;
}

fn available(world: &mut World) {
    world.claims = vec![Property::sometimes("a read found a write", |_, state| {
        any_outcome(state, |outcome| matches!(outcome, Outcome::Found(Some(_))))
    })];
}

fn strict(world: &mut World) {
    available(world);
    world.mode = WriteMode::Strict;
}

fn ordered(world: &mut World) {
    strict(world);
    world.clocks = Clocks::InOrder;
}

fn ordered_available(world: &mut World) {
    available(world);
    world.clocks = Clocks::InOrder;
}

fn resent(world: &mut World) {
    available(world);
    world.resend = Resend::Allowed;
}

fn reused_stamps(world: &mut World) {
    strict(world);
    world.stamps = Stamps::Reused;
    world.deadlines = Deadlines::BeforeNext;
}
