//! `stale-copy`: a data directory that was restored from a snapshot is rejected permanently, and no other directory is.
//!
//! The letters of a script are the [events](crate::worlds::stale_copy::Event) that happen, in any order.
//! `resumed.rs` and `adoptions.rs` in `worlds/decisions` explain the scripts with a colon.

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig, decisions};
use crate::worlds::decisions::Topic;
use crate::worlds::exception::Exception;

const RESTORED: &str = "a snapshot is restored between writes and restarts";
const FAILED_STARTS: &str = "a snapshot is restored, and starts fail";
const NOT_RESTORED: &str = "no snapshot, but an earlier release and an unrecorded start";

pub(super) fn claim() -> Claim {
    let mutant = |flaw, script, description| Mutant::rule(flaw, size(script, description, None));
    Claim {
        name: "stale-copy",
        sentence: "A node never serves a peer to which it has reported a write that its log no longer contains, however often it \
                   restarts and whatever it writes. Once it has checked the position that such a peer has stored, it serves no \
                   peer again. Until then, it can serve the others. A directory that was not restored is never rejected. \
                   The snapshot can include memory, unless the resumed process restarts before it has sealed its last report. \
                   An adoption clears only the rejections for writes that preceded it.",
        source: "own",
        sizes: vec![
            size("WWSSSR", RESTORED, 36_980),
            size("WSSFFR", FAILED_STARTS, 20_935),
            size("WSSOU", NOT_RESTORED, 11_452),
            size("WSSFLP", "no snapshot, but the history and a peer's positions are lost", 4_256),
            decisions::size(Topic::Resumed, "wsr:EGN", 10_205),
            decisions::size(Topic::Resumed, "wwsr:EGN", 71_694),
            decisions::size(Topic::Resumed, "wssbr:EGN", 160_177),
            Size { about: "two adoptions", ..decisions::size(Topic::Adoptions, "a:WWRAANC", 2_095) },
            size("WSR", RESTORED, None).expects(Exception::UndetectedStaleCopy),
        ],
        mutants: vec![
            mutant(Flaw::RejectionNotPersisted, "WSSR", RESTORED),
            mutant(Flaw::RestartCountsAsProgress, "WWSSR", RESTORED),
            mutant(Flaw::FailedStartCountsAsProgress, "WSFR", FAILED_STARTS),
            mutant(Flaw::UnknownIncarnationAccepted, "WWSSSR", RESTORED),
            mutant(Flaw::UnconfirmedHistoryPruned, "WWSSR", RESTORED),
            mutant(Flaw::UnrecordedStartRejected, "SO", NOT_RESTORED),
            decisions::mutant(Flaw::RunningIncarnationTrusted, Topic::Resumed, "wwr:EGN"),
            decisions::mutant(Flaw::ConnectionUnchecked, Topic::Resumed, "wwr:EGN"),
            decisions::mutant(Flaw::ReportUnchecked, Topic::Resumed, "wwr:EGN"),
            decisions::mutant(Flaw::AdoptionAppliedAgain, Topic::Adoptions, "a:WRANC"),
            decisions::mutant(Flaw::EarlierAdoptionClearsRejection, Topic::Adoptions, "a:WRANC"),
            decisions::mutant(Flaw::PositionBeforeAdoptionRejects, Topic::Adoptions, "a:WRANC"),
        ],
    }
}

/// The restarts and other events of one node happen in any order.
fn size(script: &'static str, description: &'static str, unique: impl Into<Option<usize>>) -> Size {
    Size::new(WorldConfig::StaleCopy, script, description, unique)
}
