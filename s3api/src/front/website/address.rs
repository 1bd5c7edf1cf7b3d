//! The URL of a website request, and the resolution of redirects relative to it.

use crate::http::uri;

/// The scheme, host and port that the client used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Origin<'r> {
    pub(super) secure: bool,
    pub(super) host: &'r str,
    /// The port, or `None` for the default port of the scheme.
    port: Option<u16>,
}

/// The URL of a request for a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PageUrl<'r> {
    pub(super) origin: Origin<'r>,
    /// The path as it was sent.
    pub(super) path: &'r str,
    pub(super) query: Option<&'r str>,
    /// The decoded path without its first slash.
    pub(super) key: String,
}

impl<'r> Origin<'r> {
    /// The origin for a `Host` header.
    pub(super) fn new(secure: bool, authority: &'r str) -> Origin<'r> {
        let port = authority.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        Origin {
            secure,
            host: uri::host_name(authority).unwrap_or_default(),
            port: port.filter(|port| *port != if secure { 443 } else { 80 }),
        }
    }

    /// The host, with the port unless it is the default.
    pub(super) fn authority(&self) -> String {
        match self.port {
            Some(port) => format!("{}:{port}", self.host),
            None => self.host.to_owned(),
        }
    }
}

impl<'r> PageUrl<'r> {
    /// The request that a browser sends after a redirect to `location`; `None` if it goes to another host or port.
    pub(super) fn follow<'l>(&self, location: &'l str) -> Option<PageUrl<'l>>
    where
        'r: 'l,
    {
        let location = location.split('#').next().unwrap_or_default();
        let (location, query) = match location.split_once('?') {
            Some((location, query)) => (location, Some(query)),
            None => (location, None),
        };
        let mut schemes = [("https://", true), ("http://", false), ("//", self.origin.secure)].into_iter();
        let absolute = schemes.find_map(|(scheme, secure)| Some((secure, location.strip_prefix(scheme)?)));
        let (origin, path) = match absolute {
            Some((secure, rest)) => {
                let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                (Origin::new(secure, authority), if path.is_empty() { "/" } else { path })
            }
            None => (self.origin, location),
        };
        // A redirect starts with `/.` if its path would otherwise look like a host name. Browsers remove that segment.
        let path = path.strip_prefix("/.").filter(|rest| rest.starts_with('/')).unwrap_or(path);
        let key = uri::decode(path.strip_prefix('/')?).ok()?;
        let is_same_site = origin.host.eq_ignore_ascii_case(self.origin.host) && origin.port == self.origin.port;
        is_same_site.then_some(PageUrl { origin, path, query, key })
    }

    /// Whether a redirect to `location` leads back to this page.
    pub(super) fn is_target_of(&self, location: &str) -> bool {
        let next = self.follow(location);
        next.is_some_and(|next| next.origin.secure == self.origin.secure && next.key == self.key)
    }
}
