//! The relayed links in `trellis status`.

use trellis_admin::RelayedLinkStatus;

use crate::names::Names;

/// The maximum number of links that are listed.
const SHOWN_MAX: usize = 10;

/// One line for each pair of nodes that is connected through a relay.
pub(super) fn lines(links: &[RelayedLinkStatus], names: &Names<'_>) -> String {
    let line = |link: &RelayedLinkStatus| {
        let standby = if link.standby_relays.is_empty() {
            "no standby relay".to_owned()
        } else {
            format!("standby: {}", list(&link.standby_relays, ", ", names))
        };
        let nodes = list(&link.nodes, " and ", names);
        let relays = list(&link.relays, " and ", names);
        format!("{nodes} through {relays}; {standby}")
    };
    let mut lines: Vec<String> = links.iter().map(line).collect();
    lines.sort();
    if lines.len() > SHOWN_MAX {
        lines.truncate(SHOWN_MAX);
        lines.push(format!("and {} more, which --json lists", links.len() - SHOWN_MAX));
    }
    if lines.is_empty() { String::new() } else { format!("\nrelayed  {}", lines.join("\n         ")) }
}

/// The text that replaces the address of a peer, if the node `own_id` reaches it through a relay.
pub(super) fn route(links: &[RelayedLinkStatus], own_id: &String, peer: &String, names: &Names<'_>) -> Option<String> {
    let is_between =
        |link: &&RelayedLinkStatus| own_id != peer && link.nodes.contains(own_id) && link.nodes.contains(peer);
    Some(format!("via {}", list(&links.iter().find(is_between)?.relays, ", ", names)))
}

fn list(ids: &[String], separator: &str, names: &Names<'_>) -> String {
    Vec::from_iter(ids.iter().map(|id| names.name(id))).join(separator)
}
