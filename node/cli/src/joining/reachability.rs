//! Whether other machines can reach the address in an invitation, and what to do if they cannot.

use std::net::{IpAddr, SocketAddr};

use tokio::net::lookup_host;
use trellis_config::membership::is_address;
use trellis_config::membership::joining::is_public;
use trellis_link::HandshakeError;

use super::{sudo, with_port};

/// The top-level domains whose names resolve only in a local network. `arpa` is for `home.arpa`.
const LOCAL_DOMAINS: [&str; 6] = ["arpa", "home", "internal", "lan", "local", "localdomain"];

/// The machines that can reach an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Machine,
    Network,
    Internet,
}

impl Scope {
    /// The scope of `HOST:PORT`. A name is not resolved, because it can have another address at another site.
    fn of(address: &str) -> Scope {
        if let Ok(address) = address.parse::<SocketAddr>() {
            return Scope::of_ip(address.ip());
        }
        let name = host(address).trim_end_matches('.').to_ascii_lowercase();
        match name.rsplit('.').next().unwrap_or_default() {
            "localhost" => Scope::Machine,
            domain if domain == name || LOCAL_DOMAINS.contains(&domain) => Scope::Network,
            _ => Scope::Internet,
        }
    }

    fn of_ip(ip: IpAddr) -> Scope {
        match ip.to_canonical() {
            ip if ip.is_loopback() => Scope::Machine,
            ip if is_public(ip) => Scope::Internet,
            _ => Scope::Network,
        }
    }
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// The port of `HOST:PORT`, or 0 if there is none.
pub(super) fn port(address: &str) -> u16 {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    port.unwrap_or_default()
}

/// Validates `HOST` or `HOST:PORT` as an address that another machine could dial.
pub(super) fn parse_address(text: &str) -> Result<String, &'static str> {
    let address = with_port(text, 1);
    let is_valid_host = match address.parse::<SocketAddr>() {
        Ok(address) => !address.ip().is_unspecified(),
        Err(_) => host(&address).chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)),
    };
    if is_valid_host && is_address(&address) {
        Ok(text.to_owned())
    } else {
        Err("expected the HOST or HOST:PORT of this node, such as home.example.org or 203.0.113.7:3901")
    }
}

/// A note for an invitation that other sites cannot use. `options` are those of a command that prints an equivalent one.
pub(super) fn invitation_note(address: &str, options: &str) -> Option<String> {
    let command = format!("{}trellis invite --address PUBLIC_HOST{options}", sudo());
    match Scope::of(address) {
        Scope::Machine => Some(format!(
            "note: the invitation contains the loopback address {address}, so it works only on this machine. For other \
             machines, make sure that `links.listen` accepts them, and run:\n  {command}"
        )),
        Scope::Network => Some(format!(
            "note: the invitation contains the private address {address}, so it works only in this local network or VPN. \
             For a machine at another site, forward TCP port {} from your router to this machine, and run this with the \
             router's public address or DNS name:\n  {command}",
            port(address)
        )),
        Scope::Internet => None,
    }
}

/// The error for a join request that did not reach the inviting node at `address`.
pub(super) async fn join_failure(address: &str, error: &HandshakeError) -> String {
    let scope = match lookup_host(address).await {
        Ok(resolved) => resolved.map(|address| Scope::of_ip(address.ip())).max(),
        Err(_) => None,
    };
    describe_failure(address, scope, error)
}

/// `scope` is that of the addresses to which `address` resolves on this machine, if there are any.
fn describe_failure(address: &str, scope: Option<Scope>, error: &HandshakeError) -> String {
    const NEW_INVITATION: &str = "run `trellis invite --address PUBLIC_HOST` on the inviting node";
    if let HandshakeError::TooOld(_) = error {
        return format!("cannot join through the inviting node at {address}: {error}");
    }
    let has_response = !matches!(error, HandshakeError::Io(_) | HandshakeError::TimedOut);
    let port = port(address);
    match scope {
        None => format!(
            "cannot resolve {}, the host name in the invitation ({error}). Check its DNS record, or {NEW_INVITATION}",
            host(address)
        ),
        Some(Scope::Machine) => format!(
            "cannot reach the inviting node at {address} ({error}). That is a loopback address, which works only on the \
             node's own machine. If the node is on another machine, {NEW_INVITATION}; otherwise check that it is running"
        ),
        Some(Scope::Network) => format!(
            "cannot reach the inviting node at {address} ({error}). That is a private address, which works only in the \
             node's own local network or VPN. If this machine is at another site, forward TCP port {port} from that \
             site's router to the node, and {NEW_INVITATION}. Otherwise check that the node is running and accepts \
             connections on that port"
        ),
        Some(Scope::Internet) if has_response => format!(
            "{address} does not lead to the inviting node ({error}). Check that this is the current address of its site, \
             and that the router forwards TCP port {port} to that node's peer port"
        ),
        Some(Scope::Internet) => format!(
            "cannot reach the inviting node at {address} ({error}). Check that it is running, that its router forwards TCP \
             port {port} to it, and that its firewall allows that port. If its site can only dial out, run `trellis \
             invite` on a node at another site. If this machine is behind the same router, use an invitation with the \
             node's private address"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_names_are_classified_by_who_can_reach_them() {
        for (scope, hosts) in [
            (Scope::Machine, "127.0.0.1 [::1] localhost a.LOCALHOST"),
            (Scope::Network, "192.168.1.10 10.0.0.1 172.16.0.1 100.64.0.1 [fd00::1] [::ffff:10.0.0.1]"),
            (Scope::Network, "nas nas.local nas.lan. nas.home.arpa"),
            (Scope::Internet, "203.0.113.7 [2001:db8::7] home.example.org local.example.org"),
        ] {
            for host in hosts.split(' ') {
                assert_eq!(Scope::of(&format!("{host}:3901")), scope, "{host}");
            }
        }
    }

    #[test]
    fn only_a_host_with_an_optional_port_is_a_valid_address() {
        for valid in ["a.example.org", "a.example.org:4000", "203.0.113.7", "2001:db8::7", "[2001:db8::7]", "[::1]:1"] {
            assert_eq!(parse_address(valid).as_deref(), Ok(valid));
        }
        for invalid in ["", ":3901", "0.0.0.0", "::", "a:0", "a:99999", "a b", "a@b", "https://a.example.org"] {
            assert!(parse_address(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn join_error_blames_the_firewall_only_for_a_silent_public_address() {
        let silent = HandshakeError::TimedOut;
        let other_node = HandshakeError::WrongKey(None);
        for (scope, error, cause) in [
            (None, &silent, "cannot resolve a.example.org,"),
            (Some(Scope::Machine), &silent, "loopback address"),
            (Some(Scope::Network), &silent, "private address"),
            (Some(Scope::Network), &other_node, "private address"),
            (Some(Scope::Internet), &other_node, "does not lead to the inviting node"),
            (Some(Scope::Internet), &silent, "firewall"),
        ] {
            let message = describe_failure("a.example.org:3901", scope, error);
            assert!(message.contains(cause), "{message}");
            assert_eq!(message.contains("firewall"), cause == "firewall", "{message}");
        }
    }
}
