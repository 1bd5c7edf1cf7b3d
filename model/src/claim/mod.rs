//! The claims: properties of the protocols, each with the sizes at which it is checked and the mutants that it must
//! detect.
//!
//! A *size* is a bounded configuration of a [world](crate::worlds), with a script of client operations. A *mutant* is
//! the protocol without one guard. The title of a size selects it on the command line and in saved scenarios, so titles
//! do not change. `docs/design/claims.md` lists the claims.
//!
//! Each claim or family of claims has a file. A claim without a mutant fails its test. An exhaustive search fails if
//! its number of states differs from the recorded one, because the model has then changed since it was reviewed.

mod annotations;
mod attributes;
mod backup;
mod c10_blocks;
mod c11_listing;
mod c12_deletion;
mod c14_events;
mod c15_corruption;
mod c9_tombstones;
mod causal;
mod date;
mod decisions;
mod derived_rows;
mod durable;
mod holds;
mod key_deletion;
mod layout;
mod lifecycle_pause;
mod local;
mod marked_blocks;
mod markers;
mod progress;
mod q1_search;
mod register;
mod replica_step;
mod revocation;
mod shards;
mod shares;
mod sole_replica;
mod stale_copy;
pub mod transcript;
mod usage;
mod version_skips;
mod versions;
mod whole;

use crate::operations::coordinator::Outcome;
pub use crate::parts::{Claim, Counterexample, Effort, Mutant, Report, Size, Subject, WorldConfig};
use crate::protocols;
use crate::worlds::rows::State;

/// All claims.
pub fn all() -> Vec<Claim> {
    let mut claims = vec![
        register::c1_read_after_write::claim(),
        register::c2_read_after_read::claim(),
        register::c3_unconditional::claim(),
        register::c4_conditional::claim(),
        register::c5_conditional_results::claim(),
        layout::c6_transition::claim(),
        layout::c7_replicas::claim(),
        layout::c8_liveness::claim(),
        c9_tombstones::claim(),
        c10_blocks::claim(),
        c11_listing::claim(),
        c12_deletion::claim(),
        layout::c13_force::claim(),
        c14_events::claim(),
        c15_corruption::claim(),
        versions::v1(),
        versions::v2(),
        versions::v3(),
        versions::v4(),
        versions::v5(),
        versions::v6(),
        versions::v7(),
        causal::k1(),
        causal::k2(),
        causal::k3(),
        causal::k4(),
        causal::k5(),
        causal::k6(),
        shards::s1(),
        shards::s2(),
        shards::s3(),
        shards::s4(),
        q1_search::claim(),
        local::l1(),
        local::l2(),
        local::l3(),
        local::l4(),
        local::a2(),
        shares::e1(),
        shares::e2(),
        shares::e3(),
        shares::e4(),
        usage::claim(),
        holds::claim(),
        version_skips::claim(),
        key_deletion::claim(),
        revocation::claim(),
        lifecycle_pause::claim(),
        sole_replica::claim(),
        stale_copy::claim(),
        date::claim(),
        derived_rows::claim(),
        replica_step::claim(),
        annotations::claim(),
        attributes::claim(),
        decisions::lifecycle(),
        decisions::emptiness(),
        decisions::uploads(),
        decisions::unused_parts(),
        decisions::unreferenced(),
        decisions::grace(),
        decisions::read_modes(),
        decisions::version_pages(),
        decisions::lost_values(),
        decisions::full_items(),
        markers::claim(),
        decisions::caches(),
        decisions::page_settling(),
        decisions::handover(),
        marked_blocks::deletion(),
        marked_blocks::retention(),
        decisions::cleanup(),
        decisions::healing(),
        decisions::lost_rows(),
        backup::claim(),
        layout::full_replicas::claim(),
        layout::adoption::claim(),
        layout::elect::claim(),
        durable::claim(),
        whole::claim(),
        progress::claim(),
    ];
    claims.extend(protocols::claims());
    claims
}

/// Returns the claim with this name, ignoring case.
pub fn find(name: &str) -> Option<Claim> {
    all().into_iter().find(|claim| claim.name.eq_ignore_ascii_case(name))
}

/// Returns whether any client has received an outcome that matches the predicate.
pub(crate) fn any_outcome(state: &State, matches: impl Fn(&Outcome) -> bool) -> bool {
    state.outcomes().any(matches)
}
