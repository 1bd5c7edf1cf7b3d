//! Human-readable names of nodes: the zone, with the host name if several nodes share the zone or the node has none.

use std::collections::BTreeMap;

use trellis_admin::{AdminError, Client, ClientError, NodeStatus, names, routes};

use super::terminal::output::short_id;

/// The names of nodes, by ID. A node without a unique name has no entry.
pub(super) struct Names<'a>(BTreeMap<&'a str, String>);

impl<'a> Names<'a> {
    pub(super) fn of(nodes: &'a [NodeStatus]) -> Self {
        let named = nodes.iter().zip(names(nodes));
        Names(named.filter_map(|(node, name)| Some((node.id.as_str(), name?))).collect())
    }

    /// The ID of the node with this name.
    fn find(&self, name: &str) -> Option<&'a str> {
        let mut names = self.0.iter();
        names.find(|(_, other)| *other == name).map(|(id, _)| *id)
    }

    /// The name of a node, or its short ID if it has none.
    pub(super) fn name<'b>(&'b self, id: &'b str) -> &'b str {
        self.0.get(id).map_or_else(|| short_id(id), String::as_str)
    }

    /// The name of a node with its short ID, which commands accept.
    pub(super) fn with_id(&self, id: &str) -> String {
        match self.0.get(id) {
            Some(name) => format!("{name} ({})", short_id(id)),
            None => short_id(id).to_owned(),
        }
    }
}

/// Resolves a node name to its ID. An ID prefix or an unknown name is returned unchanged, for the admin API to resolve.
pub(super) async fn id_of(node: &mut Client, name: String) -> Result<String, ClientError> {
    let nodes = node.send(routes::ListNodes).await?;
    Ok(resolve(&nodes, &name)?.unwrap_or(name))
}

/// The ID of the only node with this name, zone, host name or tag. `None` for an ID prefix, or if no node matches.
fn resolve(nodes: &[NodeStatus], name: &str) -> Result<Option<String>, AdminError> {
    if nodes.iter().any(|node| node.id.starts_with(name)) {
        return Ok(None);
    }
    let names = Names::of(nodes);
    if let Some(id) = names.find(name) {
        return Ok(Some(id.to_owned()));
    }
    let is_match = |node: &&NodeStatus| {
        node.zone == name || node.host.as_deref() == Some(name) || node.tags.iter().any(|tag| tag == name)
    };
    let matches: Vec<&str> = nodes.iter().filter(is_match).map(|node| node.id.as_str()).collect();
    match matches[..] {
        [] => Ok(None),
        [id] => Ok(Some(id.to_owned())),
        _ => {
            let labels: Vec<String> = matches.into_iter().map(|id| names.with_id(id)).collect();
            let message =
                format!("{name} is ambiguous and could mean {}; specify the node by its ID", labels.join(" or "));
            Err(AdminError::invalid(message))
        }
    }
}

#[cfg(test)]
mod tests {
    use trellis_admin::{LinkState, NodeRole};

    use super::*;

    fn node(id: &str, role: NodeRole, zone: &str, host: Option<&str>) -> NodeStatus {
        NodeStatus {
            id: id.to_owned(),
            role,
            no_role: None,
            zone: zone.to_owned(),
            capacity_bytes: 0,
            tags: Vec::new(),
            name: String::new(),
            host: host.map(str::to_owned),
            address: None,
            state: LinkState::Connected,
            round_trip_ms: None,
            last_seen_ms: None,
            connections_lost: 0,
            problem: None,
            differs: None,
            replied_by: None,
            former_zone: None,
        }
    }

    #[test]
    fn nodes_get_the_shortest_unique_name() {
        let nodes = [
            node("1", NodeRole::Storage, "garden", Some("pi")),
            node("2", NodeRole::Storage, "home", Some("nas")),
            node("3", NodeRole::Gateway, "home", Some("desk")),
            node("4", NodeRole::Storage, "rack", Some("same")),
            node("5", NodeRole::Storage, "rack", Some("same")),
            node("6", NodeRole::None, "", Some("new")),
            node("8", NodeRole::None, "", Some("garden")),
        ];
        let names = Names::of(&nodes);
        let labels = ["1", "2", "3", "4", "6", "7"].map(|id| names.name(id));
        assert_eq!(labels, ["garden/pi", "home/nas", "home/desk", "4", "new", "7"]);
        assert_eq!(names.with_id("6"), "new (6)");
        assert_eq!(names.with_id("8"), "8", "the host name is also a zone");
        assert_eq!((names.find("home/nas"), names.find("home")), (Some("2"), None));
        let names = Names::of(&nodes[..4]);
        assert_eq!((names.name("1"), names.find("garden")), ("garden", Some("1")));
        let id = |name| resolve(&nodes, name).map_err(|error| error.message);
        assert_eq!(id("desk"), Ok(Some("3".to_owned())), "the host name is sufficient");
        assert_eq!((id("4"), id("moon")), (Ok(None), Ok(None)));
        assert_eq!(
            id("garden"),
            Err("garden is ambiguous and could mean garden/pi (1) or 8; specify the node by its ID".to_owned())
        );
    }
}
