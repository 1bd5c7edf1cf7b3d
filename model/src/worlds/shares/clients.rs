//! Writes and reads of the block.

use trellis_spec::block::{Placing, StoreReply};
use trellis_spec::flaw::{Flaw, Rules};
use trellis_spec::row::{Block, BlockName};
use trellis_spec::share::{Pieces, Share, ShareVotes, read_rounds};

use super::layouts::node_id;
use super::script::Script;
use super::state::{Read, Set, Span, State, Version, require};
use crate::worlds::rules::MutantRules;

const BLOCK: Block = Block { name: BlockName([0; 32]), length: 1 };

/// Stores a reference with `data`, and delivers the node's vote.
pub(super) fn store(script: &Script, state: &mut State, index: usize, version: usize, data: Pieces) -> Option<()> {
    let node = &mut state.nodes[index];
    let write = &mut state.versions[version];
    let is_current = matches!(*write, Version::Placing { view, .. } if view == node.view);
    require(is_current || *write == Version::Stored || script.has_late_stores)?;
    require(script.layouts.view(node.view).members.has(index))?;
    require(!node.is_locked() || MutantRules::has_flaw(Flaw::TrimUnlocked))?;
    node.references.set(version, true);
    if node.is_full && !data.is_empty() {
        return Some(());
    }
    node.write(data);
    if is_current && let Version::Placing { view, copies, shares } = write {
        let share = script.layouts.get(view.hi).shares[index];
        let before = (*copies, *shares);
        if node.verified().has_copy() {
            copies.set(index, true);
            shares.set(index, false);
        } else if share.is_some_and(|share| node.verified().covers(share)) {
            shares.set(index, !copies.has(index));
        }
        if (*copies, *shares) != before && is_stored(script, version, *view, *copies, *shares) {
            *write = Version::Stored;
        }
    }
    Some(())
}

fn is_stored(script: &Script, version: usize, view: Span, copies: Set, shares: Set) -> bool {
    let mut placing = Placing::<MutantRules>::new(BLOCK, script.layouts.view(view).sets.clone());
    let owners = script.layouts.get(view.hi).owners.iter().map(node_id).collect();
    // A stale setting accepts more votes than the current one.
    let mut votes = ShareVotes::new::<MutantRules>(BLOCK, owners, view.view(), script.was_coded[version]);
    for voter in copies.union(shares).iter() {
        let reply = if copies.has(voter) { StoreReply::Both } else { ShareVotes::reply_of_share::<MutantRules>() };
        placing.on_reply(node_id(voter), reply);
        if let Some(votes) = &mut votes {
            votes.on_covered(node_id(voter));
        }
    }
    placing.stored().or_else(|| votes?.stored()).is_some()
}

pub(super) fn start_read(script: &Script, state: &mut State, quorum: Set) -> Option<()> {
    require(state.read.is_none() && state.versions[0] == Version::Live)?;
    require(script.layouts.view(state.active).quorums.contains(&quorum))?;
    state.read =
        Some(Read { view: state.active, quorum, finished_rounds: 0, replied: [Set::NONE; 2], found: Pieces::NONE });
    Some(())
}

/// Serves one request of the read. A node with a newer view rejects it, which ends the attempt.
pub(super) fn serve_read(script: &Script, state: &mut State, index: usize, is_for_share: bool) -> Option<()> {
    let mut read = state.read?;
    let node = &state.nodes[index];
    require(read.quorum.has(index) && !has_failed(&read) && !node.view.view().is_behind(read.view.view()))?;
    let replied = &mut read.replied[usize::from(is_for_share)];
    require(!replied.has(index))?;
    replied.set(index, true);
    let requested = if is_for_share { script.layouts.get(read.view.lo).shares[index]? } else { Share::Copy };
    if node.intact().covers(requested) {
        read.found = read.found | requested.into();
    }
    if read.replied == [read.quorum; 2] {
        read.replied = [Set::NONE; 2];
        read.finished_rounds += 1;
    }
    state.read = (node.view == read.view && !read.found.decodes()).then_some(read);
    Some(())
}

pub(super) fn has_failed(read: &Read) -> bool {
    usize::from(read.finished_rounds) == read_rounds::<MutantRules>()
}
