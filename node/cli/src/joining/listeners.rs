//! The listen addresses of a new node.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use clap::Args;
use trellis_config::membership::joining::{OtherListeners, has_ipv6_address};
use trellis_config::variables::{Variables, invalid};
use trellis_config::{AdminListen, ConfigError, parse_admin_listen, parse_listen};

const DEFAULT_S3: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 3900);
const DEFAULT_LINKS_PORT: u16 = 3901;

#[derive(Debug, Args)]
pub(super) struct ListenOptions {
    /// The listen address for S3. The default is 127.0.0.1:3900; use 0.0.0.0:3900 to accept other machines.
    #[arg(long, value_name = "ADDR", value_parser = parse_listen)]
    s3: Option<SocketAddr>,
    /// The listen address for the console and the admin API, or `off`. The default is 127.0.0.1:3904; use 0.0.0.0:3904
    /// to accept other machines.
    #[arg(long, value_name = "ADDR", value_parser = parse_admin_listen)]
    admin: Option<AdminListen>,
    /// The listen address for Prometheus metrics, such as 0.0.0.0:3903. Disabled by default.
    #[arg(long, value_name = "ADDR", value_parser = parse_admin_listen)]
    metrics: Option<AdminListen>,
    /// The listen address for websites, such as 0.0.0.0:3902. Disabled by default.
    #[arg(long, value_name = "ADDR", value_parser = parse_admin_listen)]
    website: Option<AdminListen>,
    /// The listen address for K2V, such as 0.0.0.0:3905. Disabled by default.
    #[arg(long, value_name = "ADDR", value_parser = parse_admin_listen)]
    k2v: Option<AdminListen>,
    /// The listen address for connections from other nodes. The default is port 3901 on all IPv4 addresses, and
    /// on all IPv6 addresses if the machine has one.
    #[arg(long, value_name = "ADDR", value_parser = parse_listen)]
    links: Option<SocketAddr>,
}

impl ListenOptions {
    pub(super) fn s3(&self, variables: &Variables) -> Result<SocketAddr, ConfigError> {
        Ok(choose(variables, "s3", self.s3, parse_listen)?.unwrap_or(DEFAULT_S3.into()))
    }

    /// The listen address for peer connections. `address` is the address at which other machines reach this one, if it
    /// was specified.
    pub(super) fn links(&self, variables: &Variables, address: Option<&str>) -> Result<SocketAddr, ConfigError> {
        let is_ipv6 = address.is_some_and(|address| address.starts_with('[') || address.parse::<Ipv6Addr>().is_ok());
        let all_interfaces: IpAddr =
            if is_ipv6 || has_ipv6_address() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        let configured = choose(variables, "links", self.links, parse_listen)?;
        Ok(configured.unwrap_or(SocketAddr::new(all_interfaces, DEFAULT_LINKS_PORT)))
    }

    pub(super) fn others(&self, variables: &Variables) -> Result<OtherListeners, ConfigError> {
        Ok(OtherListeners {
            admin: choose(variables, "admin", self.admin, parse_admin_listen)?,
            metrics: choose(variables, "metrics", self.metrics, parse_admin_listen)?.and_then(AdminListen::address),
            website: choose(variables, "website", self.website, parse_admin_listen)?.and_then(AdminListen::address),
            k2v: choose(variables, "k2v", self.k2v, parse_admin_listen)?.and_then(AdminListen::address),
        })
    }
}

/// The value of an option or of its environment variable. If both are set, they must agree, because the variable would
/// override the value that the option writes to the configuration file.
fn choose<T: PartialEq, E: ToString>(
    variables: &Variables,
    section: &str,
    option: Option<T>,
    parse: fn(&str) -> Result<T, E>,
) -> Result<Option<T>, ConfigError> {
    let name = format!("TRELLIS_{}_LISTEN", section.to_ascii_uppercase());
    let variable = variables.value(&name)?.map(|text| parse(&text));
    match (option, variable.transpose().map_err(|error| invalid(&name, error))?) {
        (Some(option), Some(variable)) if option != variable => {
            Err(invalid(&name, format!("differs from --{section}; remove one of them")))
        }
        (option, variable) => Ok(option.or(variable)),
    }
}
