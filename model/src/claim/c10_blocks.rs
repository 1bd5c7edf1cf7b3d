//! C10: no block of a current version is deleted, and unreferenced blocks are reclaimed.
//!
//! The [block world](crate::worlds::blocks) explains the plans. A script has one letter for each client's program:
//! `P`ut, `C`opy, `D`elete, `U`pload, `A`bort, `R`esume, `F`inish, `B` to delete the bucket, and `T` to change tags. In
//! titles, "space comes back" means that reclamation is checked, and "until" is the deadline for proposing a version.

use trellis_spec::flaw::Flaw;

use super::{Claim, Effort, Mutant, Size, WorldConfig};
use crate::search::check::Search;
use crate::worlds::blocks::Program::{Abort, Change, Copy, Delete, DropBucket, Finish, Put, Resume, Upload};
use crate::worlds::blocks::{Changes, Drains, Lock, Losses, Moves, Plan, StragglerTimeout};

pub(super) fn claim() -> Claim {
    Claim {
        name: "C10",
        sentence: "The blocks of every current acknowledged version, and its references to them, are stored and \
                   verified on a majority of the oldest active set, and on every owner in a newer set that has synced \
                   since. The space of unreferenced blocks is reclaimed even if any one node is down. With an erasure \
                   code or a witness, E1 and E2 replace the first guarantee.",
        source: "own; the fence is CASPaxos' (Rystsov 2018)",
        sizes: sizes(),
        mutants: mutants(),
    }
}

const PUT_DELETE: Plan = Plan::of(&[Put, Delete]);
const PUT_COPY: Plan = Plan::of(&[Put, Copy]);
const CHANGE_DELETE: Plan = Plan::of(&[Change, Delete]);
const RESUME: Plan = Plan::of(&[Resume]);
const FINISH_DROP: Plan = Plan::of(&[Finish, DropBucket]);
const PUT_DROP: Plan = Plan::of(&[Put, DropBucket]);
const MOVE: Plan = Plan { moves: Moves::Once, inquiries: 0, ..Plan::of(&[Put]) };
const SLOW_MOVE: Plan = Plan { moves: Moves::WithoutOne, ..MOVE };
const RELAYED_MOVE: &str = "the block is relayed while the partition moves, one owner is slow";

fn sizes() -> Vec<Size> {
    let with_reclamation = |plan| Plan { drains: Drains::Checked, ..plan };
    let with_retry = Plan { valid: 0, versions: 2, stamps: 1, ..PUT_DELETE };
    let with_crash = Plan { crashes: 1, ..PUT_DELETE };
    let lost_replies = Plan { losses: Losses::Allowed, ..PUT_DELETE };
    let with_timeouts = Plan { stamps: 2, has_straggler_timeout: StragglerTimeout::Short, ..PUT_DELETE };
    let two_inquiries = Plan { inquiries: 2, ..PUT_DELETE };
    let two_puts = Plan::of(&[Put, Put]);
    let aborted = Plan::of(&[Upload, Abort]);
    let move_with_inquiry = Plan { inquiries: 1, ..MOVE };
    vec![
        small("P|D", "space comes back", 53_009, with_reclamation(PUT_DELETE)).took(2),
        small("P|D", "a crash within storing", 116_663, with_crash).took(3),
        large("P|D", "answers are lost", 848_997, Search::Exhaustive, lost_replies),
        large("P|D", "a retry past until, under a new version", 638_295, Search::Exhaustive, with_retry).took(20),
        small("P|C", "a copy of what may be collected", 243_365, PUT_COPY).took(7),
        small(
            "T|D",
            "tags of an old object change while it is deleted; space comes back",
            27_744,
            with_reclamation(CHANGE_DELETE),
        ),
        small("R", "an upload given up while its object is written; space comes back", 555, with_reclamation(RESUME))
            .took(0),
        small(
            "F|B",
            "an upload completed while its bucket is deleted; space comes back",
            252_418,
            with_reclamation(FINISH_DROP),
        ),
        large(
            "P|B",
            "a put while its bucket is deleted; space comes back",
            None,
            Search::Nearest(1_000_000),
            with_reclamation(PUT_DROP),
        ),
        small("P", "the partition moves, one owner is slow", 79_465, SLOW_MOVE).took(1),
        large("P", "the partition moves", None, Search::Nearest(1_000_000), MOVE),
        large("P|P", "two versions of one block", 343_580, Search::Exhaustive, two_puts),
        small("P|D", "two inquiries", 92_964, two_inquiries).took(3),
        large("P|D", "processes that do not wait", None, Search::Nearest(1_000_000), with_timeouts),
        large("U|A", "an upload from begin to end", None, walks(), aborted),
        large("P", "the partition moves while the collector asks", None, walks(), move_with_inquiry),
        relayed(small("P", "the block is relayed and collected", 64_758, Plan::of(&[Put])).took(2)),
        relayed(large("P", RELAYED_MOVE, 1_548_685, Search::Exhaustive, SLOW_MOVE).took(48)),
        relayed(large(
            "P",
            "the block is relayed and collected while the partition moves",
            None,
            walks(),
            move_with_inquiry,
        )),
    ]
}

fn mutants() -> Vec<Mutant> {
    let with_crash = Plan { crashes: 1, ..PUT_DELETE };
    let with_retry = Plan { stamps: 1, ..PUT_DELETE };
    let unlocked = Plan { lock: Lock::NotHeld, ..PUT_COPY };
    let with_moves = |with_moves| Plan { moves: with_moves, ..MOVE };
    vec![
        Mutant::rule(Flaw::DataBeforeReference, mutant_size("P|D", "a crash within storing", with_crash)),
        Mutant::rule(Flaw::ReferenceWithoutData, mutant_size("P|C", "a copy of what may be collected", PUT_COPY)),
        Mutant::rule(Flaw::ProposedBeyondUntil, mutant_size("P|D", "a retry", with_retry)),
        Mutant::rule(Flaw::DroppedWithoutFence, mutant_size("P|D", "one inquiry", PUT_DELETE)),
        Mutant::rule(
            Flaw::UploadDecidesAlone,
            mutant_size("R", "an upload given up while its object is written", RESUME),
        ),
        Mutant::rule(
            Flaw::BucketGoneWhenClaimed,
            mutant_size("F|B", "an upload completed while its bucket is deleted", FINISH_DROP),
        ),
        Mutant::rule(
            Flaw::UploadOutlivesBucket,
            mutant_size(
                "F|B",
                "an upload completed while its bucket is deleted; space comes back",
                Plan { drains: Drains::Checked, ..FINISH_DROP },
            ),
        ),
        Mutant::rule(Flaw::BlockNewestSetOnly, mutant_size("P", "the partition moves", MOVE)),
        Mutant::rule(Flaw::BlockSyncFromOne, mutant_size("P", "the partition moves", MOVE)),
        Mutant::rule(Flaw::BlockSyncedWithoutData, mutant_size("P", "the partition moves", MOVE)),
        Mutant::rule(Flaw::RelayCountedAsVote, relayed(mutant_size("P", RELAYED_MOVE, SLOW_MOVE))),
        Mutant::rule(Flaw::ViewCheckedBeforeFetch, relayed(mutant_size("P", RELAYED_MOVE, SLOW_MOVE))),
        Mutant::configured(
            "changed-whatever-is-there",
            "a version may be proposed again at any time, but only on a row where it was found",
            mutant_size(
                "T|D",
                "tags of an old object change without a condition",
                Plan { changes: Changes::Blind, ..CHANGE_DELETE },
            ),
        ),
        Mutant::configured(
            "block-lock-not-held",
            "the lock for adding references is held from the check until the deletion",
            mutant_size("P|C", "a copy of what may be collected, no lock", unlocked),
        ),
        Mutant::configured(
            "block-views-unchecked",
            "a node rejects a store request with an older view than its own",
            mutant_size("P", "the partition moves, views unchecked", with_moves(Moves::Unchecked)),
        ),
        Mutant::configured(
            "block-pull-unwedged",
            "a pull makes its source adopt the puller's view",
            mutant_size("P", "the partition moves, pulls change nothing", with_moves(Moves::Unwedged)),
        ),
        Mutant::configured(
            "block-retired-at-one",
            "the older set retires when a majority of the newer is synced",
            mutant_size("P", "the partition moves, one synced owner is enough", with_moves(Moves::RetiredAtOne)),
        ),
    ]
}

fn small(script: &'static str, description: &'static str, unique: usize, plan: Plan) -> Size {
    Size::new(WorldConfig::Blocks(plan), script, description, unique)
}

fn large(
    script: &'static str,
    description: &'static str,
    unique: impl Into<Option<usize>>,
    search: Search,
    plan: Plan,
) -> Size {
    Size { search, unique: unique.into(), effort: Effort::Large, ..small(script, description, 0, plan) }
}

/// The same size, in which replicas can also fetch the block from each other.
fn relayed(mut size: Size) -> Size {
    if let WorldConfig::Blocks(plan) = &mut size.particulars {
        plan.relays = true;
    }
    size
}

fn walks() -> Search {
    Search::Walks { seed: 10, states: 3_000_000 }
}

fn mutant_size(script: &'static str, description: &'static str, plan: Plan) -> Size {
    const MAX_STATES: usize = 10_000_000;
    large(script, description, None, Search::Nearest(MAX_STATES), plan)
}
