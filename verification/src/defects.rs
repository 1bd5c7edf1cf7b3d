//! Selects the deliberate defects of the nodes in this process, from environment variables.
//!
//! A *flaw* is a deliberate bug, either in a protocol of `trellis-spec` or in the *driver*, the node's code that runs
//! those protocols.

use std::env::{self, VarError};
use std::fmt::Debug;

use trellis_env::seeded;
use trellis_env::seeded::{Bug, Defects, NodeFlaw, SelectError};
use trellis_spec::flaw::Flaw;

use crate::cluster::CLOCK_SKEW_VARIABLE;
use crate::workload::seeded::BUG_VARIABLE;

const DRIVER_FLAWS: [NodeFlaw; 15] = [
    NodeFlaw::AnswersBeforeDurable,
    NodeFlaw::PromisesForgotten,
    NodeFlaw::ChangesLost,
    NodeFlaw::StampsShared,
    NodeFlaw::EmptyPulls,
    NodeFlaw::BlocksAtOneNode,
    NodeFlaw::UnreachedIsAbsent,
    NodeFlaw::UnknownIsDone,
    NodeFlaw::OldCopyUnnoticed,
    NodeFlaw::FullUnseen,
    NodeFlaw::FixedBlockDeadline,
    NodeFlaw::WriteBacksUseReserve,
    NodeFlaw::FullReplicaBlocksSync,
    NodeFlaw::SyncStopsAtFirstRow,
    NodeFlaw::LossNeverDeclared,
];

/// Why the defects could not be selected.
#[derive(Debug, thiserror::Error)]
pub enum DefectError {
    /// The variable names no bug.
    #[error("{BUG_VARIABLE} is {0:?}, which is not a bug; use the name of a flaw, such as no-write-back")]
    UnknownBug(String),
    /// The variable is not a number, or is too large.
    #[error("{CLOCK_SKEW_VARIABLE} is {0:?}; use a whole number of milliseconds")]
    InvalidSkew(String),
    /// The node rejected the selection.
    #[error(transparent)]
    Rejected(#[from] SelectError),
}

/// Gives every node in this process the bug and the clock skew that the environment specifies, if any.
pub fn select_from_environment() -> Result<(), DefectError> {
    let bug = variable(BUG_VARIABLE);
    let skew = variable(CLOCK_SKEW_VARIABLE);
    if bug.is_none() && skew.is_none() {
        return Ok(());
    }
    Ok(seeded::select(Defects {
        bug: bug.map(parse_bug).transpose()?,
        clock_skew_us: skew.map_or(Ok(0), parse_skew_us)?,
        variables: &[BUG_VARIABLE, CLOCK_SKEW_VARIABLE],
    })?)
}

fn variable(name: &str) -> Option<String> {
    match env::var(name) {
        Ok(value) => Some(value),
        Err(VarError::NotUnicode(value)) => Some(value.to_string_lossy().into_owned()),
        Err(VarError::NotPresent) => None,
    }
}

/// Finds the flaw whose variant has this name in kebab case.
fn parse_bug(name: String) -> Result<Bug, DefectError> {
    let variant = name.replace('-', "");
    let is_named = |flaw: &dyn Debug| format!("{flaw:?}").eq_ignore_ascii_case(&variant);
    let protocol = Flaw::ALL.iter().copied().find(|flaw| is_named(flaw));
    let driver = DRIVER_FLAWS.into_iter().find(|flaw| is_named(flaw));
    (protocol.map(Bug::Protocol).or(driver.map(Bug::Driver))).ok_or(DefectError::UnknownBug(name))
}

fn parse_skew_us(milliseconds: String) -> Result<i64, DefectError> {
    let skew_us = milliseconds.parse::<i64>().ok().and_then(|ms| ms.checked_mul(1_000));
    skew_us.ok_or(DefectError::InvalidSkew(milliseconds))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::{SEEDED_LASTING_BUGS, SEEDED_READ_BUGS, SEEDED_TRANSFER_BUG};
    use crate::workload::seeded::BUGS;

    #[test]
    fn every_bug_that_the_workloads_search_for_exists() {
        let names = BUGS.iter().map(|bug| bug.name);
        for name in names.chain(SEEDED_READ_BUGS.iter().map(|(name, _)| *name)) {
            parse_bug(name.to_owned()).unwrap();
        }
        assert_eq!(parse_bug("no-write-back".to_owned()).unwrap(), Bug::Protocol(Flaw::NoWriteBack));
    }

    /// The model checker detects the flaws of the protocols, but does not run the driver.
    #[test]
    fn some_workload_searches_for_every_flaw_of_the_driver() {
        let names = BUGS.iter().map(|bug| bug.name).chain([SEEDED_TRANSFER_BUG]);
        let names = names.chain(SEEDED_LASTING_BUGS);
        let searched: Vec<Bug> = names.map(|name| parse_bug(name.to_owned()).unwrap()).collect();
        for flaw in DRIVER_FLAWS {
            assert!(searched.contains(&Bug::Driver(flaw)), "{flaw:?}");
        }
    }

    #[test]
    fn invalid_values_are_rejected() {
        assert!(matches!(parse_bug("no-write".into()), Err(DefectError::UnknownBug(_))));
        assert!(matches!(parse_skew_us("1.5".into()), Err(DefectError::InvalidSkew(_))));
        assert_eq!(parse_skew_us("-20".into()).unwrap(), -20_000);
    }
}
