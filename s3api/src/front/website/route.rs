//! Pure functions that map a website request to an object or a redirect.
//!
//! Routing has up to three steps. [`Pages::route`] selects an object or a redirect before any lookup. If that object is
//! missing, [`Pages::directory_redirect`] names the index document whose existence makes the path a directory. If that
//! is missing too, [`Pages::route_error`] selects a fallback.

use hyper::StatusCode;

use super::address::PageUrl;
use crate::http::uri;
use crate::settings::website::{NewKey, Pages, RedirectTarget, Rule};

/// The characters of a path that need no percent-encoding.
const PATH_CHARACTERS: &[u8] = b"/!$&'()*+,;=:@";

/// Whether the response may be a redirect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Redirects {
    Allowed,
    /// The redirects for this path form a loop, so the page is served as if there were none.
    Ignored,
}

/// The result of routing a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Serve an object. Range and conditional headers apply only if the status is `200`.
    Serve { key: String, status: StatusCode },
    /// Redirect the client.
    Redirect { location: String, status: StatusCode },
}

impl RedirectTarget {
    /// Redirects to the same path on the other host; `None` if the request already addresses that location.
    pub(super) fn redirect(&self, url: &PageUrl<'_>) -> Option<Step> {
        let location = self.location(url, url.path.to_owned());
        let status = StatusCode::MOVED_PERMANENTLY;
        (!url.is_target_of(&location)).then_some(Step::Redirect { location, status })
    }

    fn location(&self, url: &PageUrl<'_>, path: String) -> String {
        let start = match (&self.protocol, &self.host) {
            (Some(protocol), Some(host)) => format!("{protocol}://{host}"),
            (Some(protocol), None) => format!("{protocol}://{}", url.origin.authority()),
            (None, Some(host)) => format!("//{host}"),
            // A client would interpret the text after two slashes as a host name.
            (None, None) if path.starts_with("//") => "/.".to_owned(),
            (None, None) => String::new(),
        };
        let query = url.query.filter(|_| !path.contains(['?', '#']));
        let query = query.map(|query| format!("?{query}")).unwrap_or_default();
        format!("{start}{path}{query}")
    }
}

impl Pages {
    /// Routes a request before any object has been looked up.
    pub(super) fn route(&self, url: &PageUrl<'_>, redirects: Redirects) -> Step {
        self.apply_first_rule(url, None, redirects)
            .unwrap_or_else(|| Step::Serve { key: self.with_index(url.key.clone()), status: StatusCode::OK })
    }

    /// The key of the index document that makes the path a directory, and the redirect to that directory.
    pub(super) fn directory_redirect(&self, url: &PageUrl<'_>) -> Option<(String, Step)> {
        if url.key.is_empty() || url.key.ends_with('/') {
            return None;
        }
        let redirect = Step::Redirect {
            location: RedirectTarget::default().location(url, format!("{}/", url.path)),
            status: StatusCode::FOUND,
        };
        Some((format!("{}/{}", url.key, self.index), redirect))
    }

    /// The routing rule or the error document that replaces an error with this status.
    pub(super) fn route_error(
        &self,
        url: &PageUrl<'_>,
        error_status: StatusCode,
        redirects: Redirects,
    ) -> Option<Step> {
        let error_document = || {
            let key = self.error.clone().filter(|_| error_status.is_client_error())?;
            Some(Step::Serve { key, status: error_status })
        };
        self.apply_first_rule(url, Some(error_status.as_u16()), redirects).or_else(error_document)
    }

    /// Applies the first rule that matches the requested path, unless the request is already where that rule leads.
    fn apply_first_rule(&self, url: &PageUrl<'_>, error_status: Option<u16>, redirects: Redirects) -> Option<Step> {
        let mut rules = self.rules.iter().filter(|rule| rule.error_status == error_status);
        rules.find_map(|rule| {
            let rest = url.key.strip_prefix(rule.prefix.as_deref().unwrap_or_default())?;
            let step = self.apply_rule(rule, url, rest);
            match &step {
                Step::Redirect { .. } if redirects == Redirects::Ignored => None,
                Step::Redirect { location, .. } if is_satisfied(rule, url, location) => None,
                Step::Redirect { .. } | Step::Serve { .. } => Some(step),
            }
        })
    }

    fn apply_rule(&self, rule: &Rule, url: &PageUrl<'_>, rest: &str) -> Step {
        let status = rule.status;
        if !status.is_redirection() {
            let key = match &rule.key {
                NewKey::Same => url.key.clone(),
                NewKey::Whole(key) => without_leading_slash(key).to_owned(),
                NewKey::Prefix(prefix) => format!("{}{rest}", without_leading_slash(prefix)),
            };
            let key = self.with_index(key);
            return Step::Serve { key, status };
        }
        let path = match &rule.key {
            NewKey::Same => url.path.to_owned(),
            NewKey::Whole(key) => format!("/{}", encode_configured_key(key)),
            NewKey::Prefix(prefix) => {
                format!("/{}{}", encode_configured_key(prefix), uri::encode(rest.as_bytes(), PATH_CHARACTERS))
            }
        };
        Step::Redirect { location: rule.target.location(url, path), status }
    }

    /// Appends the index document to a key that names a directory.
    fn with_index(&self, mut key: String) -> String {
        if key.is_empty() || key.ends_with('/') {
            key.push_str(&self.index);
        }
        key
    }
}

/// Whether the request is already where the rule leads. A rule from `docs/` to `docs/v2/` matches its own results.
fn is_satisfied(rule: &Rule, url: &PageUrl<'_>, location: &str) -> bool {
    let is_same_origin = || url.follow(location).is_some_and(|next| next.origin.secure == url.origin.secure);
    let is_rewritten = match &rule.key {
        NewKey::Prefix(new_prefix) => {
            let old_prefix = rule.prefix.as_deref().unwrap_or_default();
            without_leading_slash(new_prefix).starts_with(old_prefix)
                && url.key.starts_with(without_leading_slash(new_prefix))
        }
        NewKey::Same | NewKey::Whole(_) => false,
    };
    url.is_target_of(location) || (is_rewritten && is_same_origin())
}

/// Removes the leading slash that users often write in keys.
fn without_leading_slash(key: &str) -> &str {
    key.strip_prefix('/').unwrap_or(key)
}

/// Encodes a configured key for a URL, preserving any query, fragment (`#!/`) and percent-escapes in it.
fn encode_configured_key(key: &str) -> String {
    let unescaped: Vec<u8> = (b'!'..=b'~').filter(|byte| !b"\"<>\\^`{|}".contains(byte)).collect();
    uri::encode(without_leading_slash(key).as_bytes(), &unescaped)
}

#[cfg(test)]
mod tests {
    use super::super::address::Origin;
    use super::Redirects::Allowed;
    use super::*;
    use crate::settings::website::Website;

    /// A website with these routing rules, each given as a condition and a redirect.
    fn pages(rules: &[(&str, &str)]) -> Pages {
        let rule = |(condition, redirect): &(&str, &str)| {
            let condition = match *condition {
                "" => String::new(),
                condition => format!("<Condition>{condition}</Condition>"),
            };
            format!("<RoutingRule>{condition}<Redirect>{redirect}</Redirect></RoutingRule>")
        };
        let rules: String = rules.iter().map(rule).collect();
        let document = format!(
            "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument><ErrorDocument><Key>oops.html</Key>\
             </ErrorDocument><RoutingRules>{rules}</RoutingRules></WebsiteConfiguration>"
        );
        match Website::read(&document) {
            Ok(Website::Serve(pages)) => pages,
            other => panic!("{other:?}"),
        }
    }

    fn url(path: &str) -> PageUrl<'_> {
        let (path, query) = path.split_once('?').map_or((path, None), |(path, query)| (path, Some(query)));
        PageUrl { origin: Origin::new(false, "site.example"), path, query, key: uri::decode(&path[1..]).unwrap() }
    }

    fn describe(step: Step) -> String {
        match step {
            Step::Serve { key, status } => format!("{} {key}", status.as_u16()),
            Step::Redirect { location, status } => format!("{} -> {location}", status.as_u16()),
        }
    }

    #[test]
    fn directories_serve_their_index_document() {
        let pages = pages(&[]);
        for (path, expected) in
            [("/", "200 index.html"), ("/a%20b/", "200 a b/index.html"), ("/a/b.png?v=1", "200 a/b.png")]
        {
            assert_eq!(describe(pages.route(&url(path), Allowed)), expected);
        }
        let directory_redirect = |path| pages.directory_redirect(&url(path)).map(|(key, step)| (key, describe(step)));
        assert_eq!(
            directory_redirect("/a%20b?x=1"),
            Some(("a b/index.html".to_owned(), "302 -> /a%20b/?x=1".to_owned()))
        );
        assert_eq!(directory_redirect("//evil.example").unwrap().1, "302 -> /.//evil.example/");
        assert_eq!((directory_redirect("/"), directory_redirect("/a/")), (None, None));
        let route_error = |status| pages.route_error(&url("/a"), status, Allowed).map(describe);
        assert_eq!(route_error(StatusCode::NOT_FOUND), Some("404 oops.html".to_owned()));
        assert_eq!(route_error(StatusCode::FORBIDDEN), Some("403 oops.html".to_owned()));
        assert_eq!(route_error(StatusCode::SERVICE_UNAVAILABLE), None);
    }

    #[test]
    fn routing_rules_apply_before_the_object_is_looked_up() {
        let pages = pages(&[
            ("<KeyPrefixEquals>docs/</KeyPrefixEquals>", "<ReplaceKeyPrefixWith>documents/</ReplaceKeyPrefixWith>"),
            (
                "<KeyPrefixEquals>old.html</KeyPrefixEquals>",
                "<HostName>new.example</HostName><ReplaceKeyWith>/new page.html</ReplaceKeyWith><HttpRedirectCode>307</HttpRedirectCode>",
            ),
            ("<KeyPrefixEquals>tls/</KeyPrefixEquals>", "<Protocol>https</Protocol>"),
            (
                "<KeyPrefixEquals>app/</KeyPrefixEquals>",
                "<ReplaceKeyWith>app/index.html</ReplaceKeyWith><HttpRedirectCode>200</HttpRedirectCode>",
            ),
            ("<KeyPrefixEquals>x</KeyPrefixEquals>", "<ReplaceKeyPrefixWith></ReplaceKeyPrefixWith>"),
        ]);
        for (path, expected) in [
            ("/docs/", "301 -> /documents/"),
            ("/docs/a%20b?x=1", "301 -> /documents/a%20b?x=1"),
            ("/old.html", "307 -> //new.example/new%20page.html"),
            ("/tls/a", "301 -> https://site.example/tls/a"),
            ("/app/some/where", "200 app/index.html"),
            ("/x/evil.example", "301 -> /.//evil.example"),
            ("/doc", "200 doc"),
        ] {
            assert_eq!(describe(pages.route(&url(path), Allowed)), expected);
        }
    }

    #[test]
    fn rules_for_failures_come_before_the_error_document() {
        let on_404 = "<HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals>";
        let in_shop = format!("{on_404}<KeyPrefixEquals>shop/</KeyPrefixEquals>");
        let pages = pages(&[
            (&in_shop, "<ReplaceKeyPrefixWith>#!/</ReplaceKeyPrefixWith>"),
            (on_404, "<ReplaceKeyWith>index.html</ReplaceKeyWith><HttpRedirectCode>200</HttpRedirectCode>"),
        ]);
        assert_eq!(describe(pages.route(&url("/shop/1"), Allowed)), "200 shop/1");
        let route_error = |path, status| pages.route_error(&url(path), status, Allowed).map(describe);
        assert_eq!(route_error("/shop/1?x=1", StatusCode::NOT_FOUND).unwrap(), "301 -> /#!/1");
        assert_eq!(route_error("/users/1", StatusCode::NOT_FOUND).unwrap(), "200 index.html");
        assert_eq!(route_error("/users/1", StatusCode::FORBIDDEN).unwrap(), "403 oops.html");
    }

    #[test]
    fn redirect_of_all_requests_keeps_path_and_query() {
        let target = |host: &str, protocol: Option<&str>| RedirectTarget {
            host: Some(host.to_owned()),
            protocol: protocol.map(str::to_owned),
        };
        let request = url("/a%20b/?x=1");
        let redirect_to = |target: RedirectTarget| describe(target.redirect(&request).unwrap());
        assert_eq!(redirect_to(target("example.org", None)), "301 -> //example.org/a%20b/?x=1");
        assert_eq!(redirect_to(target("example.org", Some("https"))), "301 -> https://example.org/a%20b/?x=1");
    }
}
