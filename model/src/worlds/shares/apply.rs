//! The effect of each action, including repair, garbage collection and faults.

use std::mem;

use trellis_spec::share::{self, Pieces};

use super::script::Script;
use super::state::{Action, Set, Setting, Span, State, Step, SyncProgress, Version, require};
use super::{clients, conversion, transition};
use crate::worlds::rules::MutantRules;

/// The state after an action; `None` if the action is impossible, or changes nothing.
pub(super) fn successor(script: &Script, last: &State, action: Action) -> Option<State> {
    let mut state = *last;
    match action {
        Action::Retry(version, new) => {
            require(matches!(last.versions[version], Version::Placing { view, .. } if last.can_learn(view, new)))?;
            state.versions[version] = Version::placing(new);
        }
        Action::Commit(version) => {
            require(last.versions[version] == Version::Stored)?;
            state.versions[version] = Version::Live;
        }
        Action::Delete(version) => state.versions[version] = Version::Dead,
        Action::Read(quorum) => clients::start_read(script, &mut state, quorum)?,
        Action::Elect => transition::elect(script, &mut state)?,
        Action::Retire(lo) => transition::retire(script, &mut state, lo)?,
        Action::Node(index, step) => {
            // Lost nodes take no steps, nor do those that only a future layout names.
            require(script.layouts.view(Span { lo: 0, ..last.active }).members.has(index))?;
            take_step(script, &mut state, index, step)?;
        }
    }
    (state != *last).then_some(state)
}

fn take_step(script: &Script, state: &mut State, index: usize, step: Step) -> Option<()> {
    let node = &mut state.nodes[index];
    match step {
        Step::Refer(version) => clients::store(script, state, index, version, Pieces::NONE)?,
        Step::Store(version) => clients::store(script, state, index, version, Pieces::COPY)?,
        Step::ServeCopy => clients::serve_read(script, state, index, false)?,
        Step::ServeShare => clients::serve_read(script, state, index, true)?,
        Step::Learn(view) => {
            let old = mem::replace(&mut node.view, view);
            node.sync = SyncProgress::default();
            require(state.can_learn(old, view))?;
            conversion::forget_unusable_cuts(script, state);
        }
        Step::Pull(from) => transition::pull(script, state, index, from)?,
        Step::Skip => transition::skip(script, state, index)?,
        Step::Adopt(setting) => transition::adopt(script, state, index, setting)?,
        Step::Announce => transition::announce(script, node, index)?,
        Step::Unlink => {
            require(node.is_locked())?;
            node.delete(node.trimming);
            node.trimming = Pieces::NONE;
        }
        Step::Free => require(mem::take(&mut node.is_full))?,
        Step::Crash => {
            node.delete(node.volatile);
            (node.sync, node.trimming) = (SyncProgress::default(), Pieces::NONE);
        }
        Step::Corrupt => {
            require(state.faults < script.faults_max && !node.verified().is_empty())?;
            require(!state.versions.into_iter().any(Version::is_in_flight))?;
            node.corrupt = node.stored;
            state.faults += 1;
        }
        // The remaining steps wait for the block's lock.
        _ if node.is_locked() => return None,
        Step::Cut(version, setting) => conversion::cut(script, state, index, version, setting)?,
        Step::Trim(layout) => conversion::trim(script, state, index, layout)?,
        Step::DeleteRedundant => node.delete(share::redundant::<MutantRules>(node.stored, node.verified())),
        Step::Abandon(have_all_replied) => transition::abandon(script, state, index, have_all_replied)?,
        Step::Leave => transition::leave(script, state, index)?,
        Step::Drop(version) => {
            require(state.versions[version] == Version::Dead)?;
            node.references.set(version, false);
        }
        Step::Collect => {
            require(node.references == Set::NONE)?;
            node.delete(share::collected::<MutantRules>(node.stored));
        }
        Step::Repair(version) => {
            require(state.versions[version] != Version::Dead && !node.references.has(version))?;
            require(script.layouts.get(node.view.hi).owners.has(index))?;
            let mut members = script.layouts.view(node.view).members.iter();
            require(members.any(|other| state.nodes[other].references.has(version)))?;
            state.nodes[index].references.set(version, true);
        }
        Step::Rebuild(setting) => rebuild(script, state, index, setting)?,
        Step::Scrub => node.delete(node.corrupt),
    }
    Some(())
}

fn rebuild(script: &Script, state: &mut State, index: usize, setting: Setting) -> Option<()> {
    let node = &state.nodes[index];
    let needed = script.needed(state, index, node.references.versions(), setting)?;
    require(node.references != Set::NONE && !node.is_full && !node.stored.covers(needed))?;
    script.decodes(state, node.view).then(|| state.nodes[index].write(needed.into()))
}
