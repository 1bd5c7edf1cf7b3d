//! The listen addresses of a node. Its peers remember them, so that the node's replacement can use the same ones.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{AdminListen, Config, LinksConfig, S3Config};

/// The listeners of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListenAddresses {
    /// The addresses that are not the defaults, by the name of their option in `trellis join`.
    pub addresses: BTreeMap<String, String>,
    /// Whether the node has TLS certificates.
    pub has_certificates: bool,
}

impl ListenAddresses {
    pub fn of(config: &Config) -> Self {
        let s3 = config.s3.listen;
        let links = config.links.listen;
        // `trellis join` chooses between the wildcard addresses of IPv4 and IPv6 for its own machine.
        let is_default_links = links.ip().is_unspecified() && links.port() == LinksConfig::default().listen.port();
        let listeners = [
            ("s3", (s3 != S3Config::default().listen).then_some(s3)),
            ("links", (!is_default_links).then_some(links)),
            ("metrics", config.metrics.listen),
            ("website", config.website.listen),
            ("k2v", config.k2v.listen),
        ];
        let listeners = listeners.map(|(name, address)| (name, address.map(|address| address.to_string())));
        let admin = config.admin.listen.map(|admin| match admin {
            AdminListen::Off => "off".to_owned(),
            AdminListen::At(address) => address.to_string(),
        });
        let all = listeners.into_iter().chain([("admin", admin)]);
        ListenAddresses {
            addresses: all.filter_map(|(name, address)| Some((name.to_owned(), address?))).collect(),
            has_certificates: !config.certificate.is_empty(),
        }
    }
}
