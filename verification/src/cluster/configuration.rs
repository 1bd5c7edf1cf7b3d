//! Line-based edits of the configuration files that `trellis config generate` writes.

use std::net::SocketAddr;

/// Makes a node advertise its proxy `own_proxy` and connect to the proxies `all_proxies`. Also returns the node's real
/// listen address.
pub(super) fn behind_proxies(
    text: &str,
    own_proxy: SocketAddr,
    all_proxies: &[SocketAddr],
) -> Option<(String, SocketAddr)> {
    let mut lines = Vec::new();
    let mut addresses = all_proxies.iter();
    let mut table = "";
    let mut listen_address = None;
    for line in text.lines() {
        if line.starts_with('[') {
            table = line;
        }
        match key(line) {
            Some("advertise") => {}
            Some("listen") if table == "[links]" => {
                listen_address = value(line).and_then(|value| value.parse().ok());
                lines.push(line.to_owned());
                lines.push(format!("advertise = \"{own_proxy}\""));
            }
            Some("address") => lines.push(format!("address = \"{}\"", addresses.next()?)),
            Some(_) | None => lines.push(line.to_owned()),
        }
    }
    Some((lines.join("\n") + "\n", listen_address?))
}

/// The configuration with another data directory.
pub(super) fn with_data_directory(text: &str, directory: &str) -> String {
    let line = |line: &str| match key(line) {
        Some("data_dir") => format!("data_dir = \"{directory}\"\n"),
        Some(_) | None => format!("{line}\n"),
    };
    text.lines().map(line).collect()
}

/// The configuration with the nodes of its initial layout assigned to this number of zones in turn.
pub(super) fn in_zones(text: &str, zones: usize) -> String {
    let mut lines = String::new();
    let mut nodes = 0;
    for line in text.lines() {
        if key(line) == Some("zone") {
            lines += &format!("zone = \"zone-{}\"\n", nodes % zones + 1);
            nodes += 1;
        } else {
            lines += &format!("{line}\n");
        }
    }
    lines
}

/// The configuration with S3 on this loopback port, peer connections on the next one, and no K2V.
pub(super) fn listening_at(text: &str, port: u16) -> String {
    let mut ports = [port, port + 1].into_iter();
    let line = |line: &str| match key(line) {
        Some("listen") => ports.next().map_or(String::new(), |port| format!("listen = \"127.0.0.1:{port}\"\n")),
        Some("advertise") => String::new(),
        Some(_) | None => format!("{line}\n"),
    };
    without_k2v(text).lines().map(line).collect()
}

/// The configuration with a K2V port at this address.
pub(super) fn with_k2v(text: &str, address: &str) -> String {
    format!("{}[k2v]\nlisten = \"{address}\"\n", without_k2v(text))
}

fn without_k2v(text: &str) -> String {
    let mut table = "";
    let lines = text.lines().filter(|line| {
        if line.starts_with('[') {
            table = line;
        }
        table != "[k2v]"
    });
    lines.map(|line| format!("{line}\n")).collect()
}

/// The data directory in a configuration.
pub(super) fn data_directory(text: &str) -> Option<&str> {
    text.lines().find(|line| key(line) == Some("data_dir")).and_then(value)
}

/// The address at which peers connect to the node.
pub(super) fn peer_address(text: &str) -> Option<&str> {
    let links = text.lines().skip_while(|line| *line != "[links]").skip(1);
    let links: Vec<&str> = links.take_while(|line| !line.starts_with('[')).collect();
    let find_line = |name| links.iter().find(|line| key(line) == Some(name));
    find_line("advertise").or_else(|| find_line("listen")).and_then(|line| value(line))
}

fn key(line: &str) -> Option<&str> {
    Some(line.split_once('=')?.0.trim())
}

fn value(line: &str) -> Option<&str> {
    Some(line.split_once('=')?.1.trim().trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GENERATED: &str =
        "data_dir = \"node-1\"\n\n[s3]\nlisten = \"127.0.0.1:1\"\n\n[links]\nlisten = \"127.0.0.1:2\"\n
[[initial_layout.nodes]]\naddress = \"127.0.0.1:2\"\n[[initial_layout.nodes]]\naddress = \"127.0.0.1:3\"\n";

    #[test]
    fn proxies_replace_node_addresses_idempotently() {
        let [own_proxy, other]: [SocketAddr; 2] = [12, 13].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let (proxied, listen_address) = behind_proxies(GENERATED, own_proxy, &[own_proxy, other]).unwrap();
        assert_eq!(listen_address.port(), 2);
        assert_eq!(peer_address(GENERATED), Some("127.0.0.1:2"));
        assert_eq!(peer_address(&proxied), Some("127.0.0.1:12"));
        let links = "[links]\nlisten = \"127.0.0.1:2\"\nadvertise = \"127.0.0.1:12\"\n";
        assert!(proxied.contains(links), "{proxied}");
        assert!(
            proxied.ends_with("address = \"127.0.0.1:12\"\n[[initial_layout.nodes]]\naddress = \"127.0.0.1:13\"\n")
        );
        assert_eq!(behind_proxies(&proxied, own_proxy, &[own_proxy, other]), Some((proxied, listen_address)));
        assert_eq!(behind_proxies("", own_proxy, &[own_proxy]), None);
    }

    #[test]
    fn listening_at_changes_both_ports() {
        let config = listening_at(GENERATED, 7);
        assert!(config.contains("[s3]\nlisten = \"127.0.0.1:7\"\n\n[links]\nlisten = \"127.0.0.1:8\"\n"));
    }

    #[test]
    fn k2v_port_is_replaced_and_listening_at_removes_it() {
        let text = with_k2v(&with_k2v(GENERATED, "127.0.0.1:4"), "127.0.0.1:5");
        assert_eq!(text, format!("{GENERATED}[k2v]\nlisten = \"127.0.0.1:5\"\n"));
        assert_eq!(listening_at(&text, 7), listening_at(GENERATED, 7));
    }

    #[test]
    fn data_directory_is_read_and_changed() {
        assert_eq!(data_directory(GENERATED), Some("node-1"));
        assert_eq!(data_directory(&with_data_directory(GENERATED, "disk-1/node")), Some("disk-1/node"));
    }
}
