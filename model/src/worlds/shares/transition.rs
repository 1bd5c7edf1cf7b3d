//! Layout changes: elections, syncs and retirement.

use trellis_spec::flaw::{Flaw, Rules};
use trellis_spec::layout::{Certificate, Droppable, may_enter, retains_permanently};
use trellis_spec::quorum::NodeId;
use trellis_spec::share::{self, Pieces, Repliers};

use super::layouts::{PARTITION, node_id};
use super::script::Script;
use super::state::{Node, Set, Setting, State, SyncProgress, Version, layout_version, require};
use crate::worlds::rules::MutantRules;

pub(super) fn elect(script: &Script, state: &mut State) -> Option<()> {
    require(state.active.hi + 1 < script.layouts.count())?;
    let knowledge = &script.layouts.view(state.active).knowledge;
    let lo = state.active.view().lo;
    let next = script.layouts.get(state.active.hi + 1);
    let may_enter = |node| may_enter::<MutantRules>(knowledge, node_id(node), PARTITION, lo);
    require(next.owners.iter().all(may_enter))?;
    state.active.hi += 1;
    for lost in next.lost.iter() {
        state.nodes[lost] = Node { announced: state.nodes[lost].announced, ..Node::default() };
    }
    Some(())
}

pub(super) fn retire(script: &Script, state: &mut State, lo: u8) -> Option<()> {
    require(state.active.lo < lo && state.nodes.iter().any(|node| node.synced() >= lo))?;
    // The retiring node may have received an announcement for `lo`, but not yet the later ones.
    let synced = |id: NodeId| {
        let node = &state.nodes[id.0 as usize];
        layout_version(if node.announced.has(lo.into()) { lo } else { node.synced() })
    };
    let knowledge = &script.layouts.view(state.active).knowledge;
    Certificate::of::<MutantRules>(knowledge, node_id(0), PARTITION, layout_version(lo), synced)?;
    state.active.lo = lo;
    state.certified.set(lo.into(), true);
    Some(())
}

pub(super) fn pull(script: &Script, state: &mut State, index: usize, from: usize) -> Option<()> {
    let node = &state.nodes[index];
    let source = &state.nodes[from];
    require(!node.sync.pulled.has(from) && source.view == node.view && node.synced() < node.view.hi)?;
    let view = script.layouts.view(node.view);
    let mut sync = node.sync;
    require(script.layouts.get(node.view.hi).owners.has(index) && view.sources.has(from))?;
    let is_idle = |node: &Node| node.sync.pulled == Set::NONE;
    require(script.has_parallel_syncs || !is_idle(node) || state.nodes.iter().all(is_idle))?;
    sync.pulled.set(from, true);
    sync.pending = sync.pending.union(source.references);
    if share::is_source::<MutantRules>(source.stored) {
        sync.with_data = sync.with_data.union(source.references);
    }
    if view.pull_quorums.contains(&sync.pulled) {
        sync.pulled = Set::ALL;
    }
    state.nodes[index].sync = sync;
    Some(())
}

/// The version whose reference the node's sync handles next.
fn next_pending(node: &Node) -> Option<usize> {
    require(node.sync.pulled == Set::ALL)?;
    node.sync.pending.iter().next()
}

fn finish_pending(node: &mut Node, version: usize) {
    node.references.set(version, true);
    node.sync.pending.set(version, false);
    node.sync.with_data.set(version, false);
}

/// A digest ignores the lock and the bucket's setting, and can date from the layout for which the node is synced.
pub(super) fn skip(script: &Script, state: &mut State, index: usize) -> Option<()> {
    let node = &mut state.nodes[index];
    let version = next_pending(node)?;
    let share = script.layouts.get(node.synced()).shares[index]?;
    require(node.references.has(version) && node.stored.covers(share))?;
    let knowledge = &script.layouts.view(node.view).knowledge;
    let synced = layout_version(node.synced());
    let may_compare = share::may_compare_digests::<MutantRules>(knowledge, node_id(index), PARTITION, synced);
    may_compare.then(|| finish_pending(node, version))
}

/// Whether a sync finds that a row uses the version. Only a disk fault may depend on that check, so it otherwise fails.
fn is_found_live(state: &State, version: usize) -> bool {
    state.versions[version] == Version::Live && state.faults > 0
}

pub(super) fn adopt(script: &Script, state: &mut State, index: usize, setting: Setting) -> Option<()> {
    let node = &state.nodes[index];
    let version = next_pending(node)?;
    let needed = script.needed(state, index, &[version], setting)?;
    let has_data = share::is_synced_with::<MutantRules>(node.stored, needed);
    require(
        !node.is_locked() || MutantRules::has_flaw(Flaw::SyncUnlocked) && has_data && node.references.has(version),
    )?;
    let is_reported = node.sync.with_data.has(version);
    let is_required = state.versions[version] != Version::Dead
        && share::must_wait_for_block::<MutantRules>(is_reported, None, Repliers::Fewer, is_found_live(state, version));
    if is_required && !has_data {
        require(!node.is_full && script.decodes(state, node.view))?;
        state.nodes[index].write(needed.into());
    }
    finish_pending(&mut state.nodes[index], version);
    Some(())
}

pub(super) fn abandon(script: &Script, state: &mut State, index: usize, have_all_replied: bool) -> Option<()> {
    let version = next_pending(&state.nodes[index])?;
    let view = state.nodes[index].view;
    let replied = if have_all_replied { script.layouts.view(view).members } else { Set::from_iter([index]) };
    require(replied.iter().all(|node| state.nodes[node].view == view))?;
    let may_finish = |replied: Set, repliers| {
        let found = Some(script.readable(state, replied, view));
        !share::must_wait_for_block::<MutantRules>(true, found, repliers, is_found_live(state, version))
    };
    let suffices = |quorum: &Set| {
        quorum.iter().all(|node| state.nodes[node].view == view) && may_finish(*quorum, Repliers::Sources)
    };
    let may_skip = if have_all_replied {
        may_finish(replied, Repliers::All)
    } else {
        may_finish(replied, Repliers::Fewer) || script.layouts.view(view).pull_quorums.iter().any(suffices)
    };
    may_skip.then(|| finish_pending(&mut state.nodes[index], version))
}

pub(super) fn announce(script: &Script, node: &mut Node, index: usize) -> Option<()> {
    let is_due = script.layouts.get(node.view.hi).owners.has(index) && node.synced() < node.view.hi;
    let has_copied = node.sync.pulled == Set::ALL && node.sync.pending == Set::NONE;
    require(has_copied || is_due && script.layouts.view(node.view).may_skip_sync)?;
    node.announced.set(node.view.hi.into(), true);
    node.sync = SyncProgress::default();
    Some(())
}

pub(super) fn leave(script: &Script, state: &mut State, index: usize) -> Option<()> {
    let node = &state.nodes[index];
    require(node.references != Set::NONE && !script.layouts.get(node.view.hi).owners.has(index))?;
    let knowledge = &script.layouts.view(node.view).knowledge;
    let synced = |id: NodeId| layout_version(state.nodes[id.0 as usize].synced());
    Droppable::of::<MutantRules>(knowledge, node_id(index), PARTITION, synced)?;
    require(!retains_permanently(knowledge, node_id(index), PARTITION))?;
    let owners = script.layouts.get(node.view.hi).owners.iter().map(|owner| &state.nodes[owner]);
    let referring = owners.filter(|owner| owner.references != Set::NONE);
    let found = referring.fold(Pieces::NONE, |found, owner| found | owner.stored);
    let is_dead = |version| state.versions[version] == Version::Dead;
    require(share::may_release::<MutantRules>(node.stored, found) || node.references.iter().all(is_dead))?;
    state.nodes[index].references = Set::NONE;
    Some(())
}
