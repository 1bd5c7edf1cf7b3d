//! The properties of claims E1 to E4, and the situations that a search must reach.

use trellis_spec::layout::retains_permanently;
use trellis_spec::share::{Pieces, Share};

use super::apply::successor;
use super::clients::has_failed;
use super::layouts::{PARTITION, node_id};
use super::script::Script;
use super::state::{Action, Node, Set, Setting, Span, State, Step, Version};

/// Background work that needs more passes over all actions is considered endless.
const PASSES_MAX: usize = 60;

/// Whether the block is needed, and no forced layout has declared too many of its owners lost.
fn must_survive(script: &Script, state: &State) -> bool {
    state.live() != Set::NONE && !script.layouts.exceed_tolerance(state.active.hi)
}

/// Whether the pieces of every quorum of the oldest active layout suffice. That is not required after a disk fault.
fn every_quorum(script: &Script, state: &State, suffice: fn(Pieces) -> bool) -> bool {
    let mut quorums = script.layouts.view(state.active).quorums.iter();
    let pieces = |quorum| script.readable(state, quorum, Span::stable(state.active.lo));
    state.faults > 0 || !must_survive(script, state) || quorums.all(|quorum| suffice(pieces(*quorum)))
}

pub(super) fn quorums_decode(script: &Script, state: &State) -> bool {
    every_quorum(script, state, Pieces::decodes)
}

pub(super) fn reads_succeed(script: &Script, state: &State) -> bool {
    let must_succeed = state.faults == 0 && state.live().has(0) && must_survive(script, state);
    !(must_succeed && state.read.as_ref().is_some_and(has_failed))
}

pub(super) fn quorums_have_copies(script: &Script, state: &State) -> bool {
    script.are_coded(state.live().versions(), Setting::Stale) || every_quorum(script, state, Pieces::has_copy)
}

pub(super) fn survives(script: &Script, state: &State) -> bool {
    !must_survive(script, state) || script.decodes(state, state.active)
}

/// Whether the survivors of an excessive loss keep their pieces of the initial version, for a manual recovery.
pub(super) fn keeps_remains(script: &Script, state: &State) -> bool {
    let mut survivors = script.layouts.view(Span { lo: 0, ..state.active }).members.iter();
    let has_kept = |node: usize| script.initial.nodes[node].stored.is_empty() || !state.nodes[node].stored.is_empty();
    !is_lost(script, state) || must_survive(script, state) || survivors.all(has_kept)
}

pub(super) fn is_lost(script: &Script, state: &State) -> bool {
    state.live() != Set::NONE && !script.decodes(state, state.active)
}

pub(super) fn trims_live_block(state: &State) -> bool {
    state.live() != Set::NONE && state.nodes.iter().any(Node::is_locked)
}

pub(super) fn has_finished_transitions(script: &Script, state: &State) -> bool {
    state.live() != Set::NONE && state.active.lo + 1 == script.layouts.count()
}

/// Whether background work ends with the right files, if writes are abandoned and the requests in flight are lost.
pub(super) fn converges(script: &Script, actions: &[Action], mut state: State) -> bool {
    for version in state.versions.iter_mut().filter(|version| version.is_in_flight()) {
        *version = Version::Dead;
    }
    state.cuts = Default::default();
    for _ in 0..PASSES_MAX {
        let mut is_idle = true;
        for &action in actions {
            if is_background_work(script, &state, action)
                && let Some(next) = successor(script, &state, action)
            {
                (state, is_idle) = (next, false);
            }
        }
        if is_idle {
            return is_converged(script, &state);
        }
    }
    false
}

fn is_background_work(script: &Script, state: &State, action: Action) -> bool {
    let Action::Node(index, step) = action else {
        return matches!(action, Action::Retire(_));
    };
    let node = &state.nodes[index];
    let current = Setting::Current;
    let needed = || script.needed(state, index, node.references.versions(), current);
    match step {
        Step::Refer(_) | Step::Store(_) | Step::ServeCopy | Step::ServeShare | Step::Crash | Step::Corrupt => false,
        Step::Cut(_, setting) => setting == current && needed() == script.layouts.get(node.view.hi).shares[index],
        Step::Adopt(setting) | Step::Rebuild(setting) => setting == current,
        // A miscomputed fragment makes the conversion fail, after which its owner deletes it.
        Step::DeleteRedundant => needed() == Some(Share::Copy) || !node.miscomputed.is_empty(),
        Step::Trim(_) | Step::Unlink | Step::Drop(_) | Step::Collect | Step::Repair(_) | Step::Scrub | Step::Free => {
            true
        }
        Step::Learn(_) | Step::Pull(_) | Step::Skip | Step::Abandon(_) | Step::Announce | Step::Leave => true,
    }
}

fn is_converged(script: &Script, state: &State) -> bool {
    let live = state.live();
    let knowledge = &script.layouts.view(state.active).knowledge;
    let has_right_files = |index: usize| {
        let node = &state.nodes[index];
        match script.needed(state, index, live.versions(), Setting::Current) {
            _ if live == Set::NONE => node.stored.is_empty(),
            Some(needed) => node.stored == needed.into() && node.intact() == node.stored,
            None => node.stored.is_empty() || retains_permanently(knowledge, node_id(index), PARTITION),
        }
    };
    let mut survivors = script.layouts.view(Span { lo: 0, ..state.active }).members.iter();
    let is_excused = is_lost(script, state) && !must_survive(script, state);
    state.active.lo == state.active.hi && (is_excused || survivors.all(has_right_files))
}
