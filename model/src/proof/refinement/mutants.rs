//! The mutants of the proved claims: which rule of the abstract system each one violates, or why the proof does not
//! cover it.
//!
//! A [mutant](crate::parts::Mutant) is the protocol without one guard. A rule is written `ACTION.GUARD`, with the names
//! in `trellis.sys` or `once.sys` in `verification/proof`.

/// The claims whose mutants are listed here.
pub const CLAIMS: [&str; 8] = ["C1", "C2", "C3", "C4", "C5", "C6", "C7", "C9"];

/// The mutants within the scope of the proof, and the guard that each one violates first.
pub const COVERED: &[(&str, &str)] = &[
    ("write-below-quorum", "confirm.quorum"),
    ("read-below-quorum", "confirm.quorum"),
    ("no-write-back", "confirm.all_show_value"),
    ("write-back-below-quorum", "confirm.quorum"),
    ("exposed-write-takes-effect-twice", "abandon.all_rejected"),
    ("resent-write-takes-effect-twice", "abandon.all_rejected"),
    ("goes-back", "take.promise_kept"),
    ("write-ignores-promise", "take.promise_kept"),
    ("write-back-ignores-promise", "take.promise_kept"),
    ("earlier-majority-counts", "confirm.quorum"),
    ("raw-join", "take.promise_kept"),
    ("accept-ignores-promise", "take.promise_kept"),
    ("prepare-below-quorum", "judge.enough"),
    ("refuses-unsettled", "confirm.all_show_value"),
    ("serves-older-lo", "answer.fence_lo"),
    ("answers-kept-across-views", "confirm.quorum"),
    ("read-of-oldest", "confirm.quorum"),
    ("sync-joins", "sync.no_promise_above"),
    ("sync-ignores-promises", "sync.no_promise_above"),
    ("compared-without-promises", "sync.no_promise_above"),
    ("only-source-skips-leaves", "sync.no_promise_above"),
    ("departed-node-pushes", "take.is_open"),
    ("no-view-on-requests", "answer.fence_hi"),
    ("serves-older-hi", "answer.fence_hi"),
    ("view-not-adopted", "answer.view_adopted"),
    ("pull-does-not-wedge", "answer.view_adopted"),
    ("quorum-of-newest", "confirm.quorum"),
    ("quorum-of-union", "confirm.quorum"),
    ("compared-to-one", "take_floors.enough"),
    ("trees-lag", "answer.shows_its_promise"),
    ("sync-from-one", "take_floors.enough"),
    ("sync-skips-older", "take_floors.enough"),
    ("sync-of-nothing", "sync.holds_value"),
    ("pulls-kept-across-views", "judge.enough"),
    ("sync-cut-short", "sync.no_promise_above"),
    ("retires-early", "certify.majority"),
    ("retires-alone", "certify.majority"),
    ("drops-unretired", "drop.older_are_retired"),
    ("readmits-after-gap", "elect.may_enter"),
    ("snapshot-before-fence", "answer.shows_its_promise"),
    ("floor-unchecked", "take.above_floor"),
    ("read-ignores-floor", "confirm.all_show_value"),
    ("forgets-after-majority", "purge.all_reported"),
    ("newer-taken-for-tombstone", "purge.all_reported"),
    ("read-restores-deleted", "purge.all_reported"),
    ("promise-forgotten", "purge.no_promise_above"),
    ("forgets-while-pulling", "purge.not_pulling"),
    ("forgets-asking-newest", "purge.all_reported"),
    ("floor-not-synced", "take_floors.highest_floor"),
    ("serves-before-floor", "take.is_open"),
    ("floor-is-a-report", "answer.shows_its_row"),
    ("reports-kept-across-views", "purge.present_view"),
    ("enters-with-rows", "take.is_open"),
];

/// The other mutants, and the property outside the proof that each one breaks. The model checker detects them.
pub const NOT_COVERED: &[(&str, &str)] = &[
    ("strict-write-retries", "the strict write of an internal row takes no second stamp"),
    ("forgets-own-proposal", RETRIES),
    ("repeats-replaced-proposal", RETRIES),
    ("settle-renames", RETRIES),
    ("settled-looks-new", RETRIES),
    ("forgotten-taken-for-never", RETRIES),
    ("base-ignores-floor", RETRIES),
    ("stamp-reused", "a stamp carries one value"),
    ("proposal-kept-across-views", "a second safeguard, which matters only with sync-ignores-promises"),
    ("drops-early", "a layout has its full number of replicas"),
    ("fence-not-durable", DISKS),
    ("lost-disk-same-identity", DISKS),
    ("damaged-disk-syncs", DISKS),
];

const RETRIES: &str = "a retried conditional write recognises its own proposal";
const DISKS: &str = "a node keeps the state that it has reported";
