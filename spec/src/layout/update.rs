//! How a node learns of layouts.
//!
//! A node's [`Knowledge`] comes entirely from updates, which report elected layouts, other nodes' [views](View), and
//! completed [syncs](super::Sync), including its own. [`apply_update`] merges an update into the knowledge and returns
//! the delta. Nothing else is persisted, so trace replay can reconstruct the knowledge from the same updates.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::announcements::AnnouncementSet;
use super::retire::Announcement;
use super::table::{Layout, LayoutVersion, Partition};
use super::view::{Knowledge, LearnError, Learned, View};
use crate::flaw::Rules;
use crate::quorum::NodeId;

/// Information about layouts that a node receives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LayoutUpdate {
    /// Elected layouts, in order of version.
    Elected(Vec<Layout>),
    /// A view of a partition, from another node or from an admitted request.
    Viewed(Partition, View),
    /// Announcements of completed syncs.
    Synced(Vec<Announcement>),
}

/// The changes that an update made to a node's knowledge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutDelta {
    /// The versions of the new layouts.
    pub learned: Vec<LayoutVersion>,
    /// The new sync announcements.
    pub heard: Vec<Announcement>,
    /// The partitions whose oldest active layout was raised, each with the new version.
    pub raised: Vec<(Partition, LayoutVersion)>,
}

/// The node already knows a different layout with this version, so one of the two was not elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contradiction(pub LayoutVersion);

/// Applies an update to the knowledge of the node `me`, and returns the changes.
///
/// Layouts that do not follow the known ones are ignored, and so are announcements for them; both can be applied later.
/// After an error, the caller must discard any changes to `knowledge`.
pub fn apply_update<R: Rules>(
    me: NodeId,
    knowledge: &mut Knowledge,
    synced_nodes: &mut AnnouncementSet,
    update: &LayoutUpdate,
) -> Result<LayoutDelta, Contradiction> {
    let mut delta = LayoutDelta::default();
    match update {
        LayoutUpdate::Elected(layouts) => {
            for layout in layouts {
                match knowledge.learn(layout.clone()) {
                    Ok(Learned::New) => delta.learned.push(layout.version),
                    Ok(Learned::Known) => {}
                    Err(LearnError::Gap(_)) => break,
                    Err(LearnError::Conflict(version)) => return Err(Contradiction(version)),
                }
            }
        }
        LayoutUpdate::Viewed(partition, view) => {
            let before = knowledge.view(*partition).lo;
            knowledge.adopt_view(*partition, *view);
            let lo = knowledge.view(*partition).lo;
            delta.raised.extend((lo > before).then_some((*partition, lo)));
        }
        LayoutUpdate::Synced(received) => {
            let new = received.iter().filter(|announcement| synced_nodes.record(knowledge, announcement));
            delta.heard = new.copied().collect();
            // Only announcements can complete a certificate: none are recorded for a layout before it is learned.
            let partitions: BTreeSet<Partition> =
                delta.heard.iter().map(|announcement| announcement.partition).collect();
            for partition in partitions {
                if let Some(certificate) = synced_nodes.certificate::<R>(knowledge, me, partition) {
                    knowledge.retire(&certificate);
                    delta.raised.push((partition, certificate.lo()));
                }
            }
        }
    }
    Ok(delta)
}

impl LayoutDelta {
    /// Whether the update changed nothing.
    pub fn is_empty(&self) -> bool {
        *self == LayoutDelta::default()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::flaw::Sound;

    const P: Partition = Partition(0);

    struct Node {
        knowledge: Knowledge,
        synced_nodes: AnnouncementSet,
    }

    impl Node {
        fn apply(&mut self, update: LayoutUpdate) -> Result<LayoutDelta, Contradiction> {
            apply_update::<Sound>(NodeId(9), &mut self.knowledge, &mut self.synced_nodes, &update)
        }
    }

    fn synced(node: u64) -> Announcement {
        Announcement { node: NodeId(node), partition: P, version: LayoutVersion(2) }
    }

    #[test]
    fn delta_omits_known_layouts_and_updates_that_arrive_early() {
        let layout1 = Layout::test(4, 1, &[0, 1, 2]);
        let layout2 = layout1.followed_by(&[1, 2, 3]);
        let layout3 = layout1.followed_by(&[1, 2, 3]).followed_by(&[0, 1, 2]);
        let mut node = Node { knowledge: Knowledge::of(layout1.clone()), synced_nodes: AnnouncementSet::default() };
        assert!(node.apply(LayoutUpdate::Elected(vec![layout3.clone()])).unwrap().is_empty());
        assert!(node.apply(LayoutUpdate::Synced(vec![synced(2)])).unwrap().is_empty());
        let all_layouts = LayoutUpdate::Elected(vec![layout1.clone(), layout2, layout3]);
        let learned = vec![LayoutVersion(2), LayoutVersion(3)];
        assert_eq!(node.apply(all_layouts.clone()).unwrap().learned, learned);
        assert!(node.apply(all_layouts).unwrap().is_empty());
        let forged = LayoutUpdate::Elected(vec![layout1.followed_by(&[0, 2, 3])]);
        assert_eq!(node.apply(forged), Err(Contradiction(LayoutVersion(2))));
    }

    #[test]
    fn synced_majority_or_newer_view_raises_the_oldest_layout() {
        let layout1 = Layout::test(4, 1, &[0, 1, 2]);
        let raised = vec![(P, LayoutVersion(2))];
        let node = || {
            let mut knowledge = Knowledge::of(layout1.clone());
            knowledge.learn(layout1.followed_by(&[1, 2, 3])).unwrap();
            let synced_nodes = AnnouncementSet::default();
            Node { knowledge, synced_nodes }
        };
        let mut informed = node();
        assert!(informed.apply(LayoutUpdate::Synced(vec![synced(2)])).unwrap().raised.is_empty());
        let delta = informed.apply(LayoutUpdate::Synced(vec![synced(2), synced(1), synced(4)])).unwrap();
        assert_eq!((delta.heard, delta.raised), (vec![synced(4)], raised.clone()));
        let lo = LayoutVersion(2);
        let hi = LayoutVersion(2);
        let newer_view = LayoutUpdate::Viewed(P, View { lo, hi });
        assert_eq!(node().apply(newer_view.clone()).unwrap().raised, raised);
        assert!(informed.apply(newer_view).unwrap().is_empty());
    }
}
