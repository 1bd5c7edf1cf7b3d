//! Parses and validates a bucket's website configuration, in the XML format of AWS.

use hyper::StatusCode;

use crate::http::error::{Code, S3Error};
use crate::http::xml::schema::{group, text, token};
use crate::http::xml::{self, Element, Schema};

/// The maximum size of a website configuration, as on AWS.
pub(crate) const DOCUMENT_MAX_BYTES: u64 = 128 << 10;
/// The maximum number of routing rules, as on AWS.
const RULES_MAX: usize = 50;

const CONFIGURATION: Schema = group(
    "WebsiteConfiguration",
    &[
        group("ErrorDocument", &[text("Key").required()]),
        group("IndexDocument", &[text("Suffix").required()]),
        group("RedirectAllRequestsTo", &[token("HostName").required(), token("Protocol")]),
        group("RoutingRules", &[group("RoutingRule", &[CONDITION, REDIRECT.required()]).repeated()]),
    ],
);
const CONDITION: Schema = group("Condition", &[token("HttpErrorCodeReturnedEquals"), text("KeyPrefixEquals")]);
const REDIRECT: Schema = group(
    "Redirect",
    &[
        token("HostName"),
        token("HttpRedirectCode"),
        token("Protocol"),
        text("ReplaceKeyPrefixWith"),
        text("ReplaceKeyWith"),
    ],
);

/// How a bucket is served as a website.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Website {
    /// All requests are redirected to another host.
    RedirectAll(RedirectTarget),
    /// The bucket's objects are served as pages.
    Serve(Pages),
}

/// The configuration of a website that serves objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pages {
    /// The name of the index document, which is served for a directory.
    pub(crate) index: String,
    /// The key of the error document.
    pub(crate) error: Option<String>,
    pub(crate) rules: Vec<Rule>,
}

/// A routing rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rule {
    /// The required key prefix.
    pub(crate) prefix: Option<String>,
    /// The error status on which the rule applies. Without one, the rule applies before the object is read.
    pub(crate) error_status: Option<u16>,
    pub(crate) target: RedirectTarget,
    pub(crate) key: NewKey,
    /// A redirect status, or `200` or `404` to serve the page at the new key without a redirect.
    pub(crate) status: StatusCode,
}

/// The host and protocol of a redirect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RedirectTarget {
    /// The new host; `None` keeps the host of the request.
    pub(crate) host: Option<String>,
    /// The new protocol; `None` keeps the protocol of the request.
    pub(crate) protocol: Option<String>,
}

/// How a routing rule rewrites the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NewKey {
    /// The key is unchanged.
    Same,
    /// The entire key is replaced.
    Whole(String),
    /// The prefix that the rule matched is replaced.
    Prefix(String),
}

impl Website {
    /// Parses a stored document.
    pub(crate) fn read(document: &str) -> Result<Website, S3Error> {
        Website::from_xml(&xml::read(document.as_bytes(), &CONFIGURATION)?)
    }

    /// Validates the body of a request, and returns the document to store.
    pub(crate) fn accept(document: &[u8]) -> Result<String, S3Error> {
        let configuration = xml::read(document, &CONFIGURATION)?;
        Website::from_xml(&configuration)?;
        Ok(configuration.to_document())
    }

    fn from_xml(configuration: &Element) -> Result<Website, S3Error> {
        let rules = configuration.children("RoutingRules");
        let rules: Vec<&Element> = rules.flat_map(|rules| rules.children("RoutingRule")).collect();
        let value = |parent, name| configuration.child(parent)?.text(name).map(str::to_owned);
        let index = value("IndexDocument", "Suffix");
        let error = value("ErrorDocument", "Key");
        let Some(redirect_all) = configuration.child("RedirectAllRequestsTo") else {
            let index = index.ok_or_else(|| {
                let text = "A value for IndexDocument Suffix must be provided if RedirectAllRequestsTo is empty";
                S3Error::argument("IndexDocument", "null", text)
            })?;
            return Pages::from_xml(index, error, rules).map(Website::Serve);
        };
        if index.is_some() || error.is_some() || !rules.is_empty() {
            return Err(invalid("RedirectAllRequestsTo cannot be provided in conjunction with other Routing Rules."));
        }
        if redirect_all.text("HostName") == Some("") {
            return Err(invalid("Valid HostName required in RedirectAllRequestsTo"));
        }
        parse_target(redirect_all).map(Website::RedirectAll)
    }
}

impl Pages {
    fn from_xml(index: String, error: Option<String>, rules: Vec<&Element>) -> Result<Pages, S3Error> {
        if index.is_empty() || index.contains('/') {
            let text = "The IndexDocument Suffix is not well formed";
            return Err(S3Error::argument("IndexDocument", &index, text));
        }
        if error.as_deref() == Some("") {
            return Err(S3Error::argument("ErrorDocument", "", "The ErrorDocument Key is not well formed"));
        }
        if rules.len() > RULES_MAX {
            return Err(invalid(format!(
                "{} routing rules provided, the number of routing rules in a website configuration is limited to {RULES_MAX}.",
                rules.len()
            )));
        }
        let rules: Result<Vec<Rule>, S3Error> = rules.into_iter().map(Rule::from_xml).collect();
        Ok(Pages { index, error, rules: rules? })
    }
}

impl Rule {
    fn from_xml(rule: &Element) -> Result<Rule, S3Error> {
        let condition = |name| rule.child("Condition")?.text(name);
        let error_status = condition("HttpErrorCodeReturnedEquals").map(|code| {
            let number = code.parse().ok().filter(|number| (400..600).contains(number));
            let text = format!("The provided HTTP error code ({code}) is not valid. Valid codes are 4XX or 5XX.");
            number.ok_or_else(|| invalid(text))
        });
        let redirect = rule.child("Redirect").ok_or(Code::MalformedXML)?;
        let key = match (redirect.text("ReplaceKeyWith"), redirect.text("ReplaceKeyPrefixWith")) {
            (None, None) => NewKey::Same,
            (Some(key), None) => NewKey::Whole(key.to_owned()),
            (None, Some(prefix)) => NewKey::Prefix(prefix.to_owned()),
            (Some(_), Some(_)) => {
                return Err(invalid("You can only define ReplaceKeyPrefix or ReplaceKey but not both."));
            }
        };
        let rule = Rule {
            prefix: condition("KeyPrefixEquals").map(str::to_owned),
            error_status: error_status.transpose()?,
            target: parse_target(redirect)?,
            key,
            status: parse_status(redirect.text("HttpRedirectCode"))?,
        };
        let has_no_effect = rule.target == RedirectTarget::default() && rule.key == NewKey::Same;
        if has_no_effect {
            let text =
                "Redirect must contain at least one of Protocol, HostName, ReplaceKeyPrefixWith and ReplaceKeyWith";
            return Err(S3Error::with(Code::MalformedXML, text));
        }
        if !rule.status.is_redirection() && rule.target != RedirectTarget::default() {
            return Err(invalid(
                "HostName and Protocol cannot be provided with the HTTP redirect codes 200 and 404, which serve a page of this website.",
            ));
        }
        Ok(rule)
    }
}

fn parse_target(redirect: &Element) -> Result<RedirectTarget, S3Error> {
    let protocol = redirect.text("Protocol").map(str::to_owned);
    if protocol.as_ref().is_some_and(|protocol| protocol != "http" && protocol != "https") {
        return Err(invalid(
            "Invalid protocol, protocol can be http or https. If not defined the protocol will be selected automatically.",
        ));
    }
    let host = redirect.text("HostName").filter(|host| !host.is_empty()).map(str::to_owned);
    Ok(RedirectTarget { host, protocol })
}

/// Parses `HttpRedirectCode`. `200` and `404` are extensions: AWS accepts only redirects.
fn parse_status(code: Option<&str>) -> Result<StatusCode, S3Error> {
    let Some(code) = code else {
        return Ok(StatusCode::MOVED_PERMANENTLY);
    };
    let number = code.parse().ok().filter(|number| [200, 404].contains(number) || (301..400).contains(number));
    let status = number.and_then(|number| StatusCode::from_u16(number).ok());
    status.ok_or_else(|| {
        let text = format!("The provided HTTP redirect code ({code}) is not valid. Valid codes are 3XX except 300.");
        invalid(text)
    })
}

fn invalid(message: impl Into<String>) -> S3Error {
    S3Error::with(Code::InvalidRequest, message.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const INDEX: &str = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument>";

    fn read(content: &str) -> Result<Website, (Code, String)> {
        let document = format!("<WebsiteConfiguration>{content}</WebsiteConfiguration>");
        Website::read(&document).map_err(|error| (error.code, error.message.into_owned()))
    }

    fn rule(content: &str) -> String {
        format!("<RoutingRule>{content}</RoutingRule>")
    }

    fn read_rules(rules: &str) -> Result<Website, (Code, String)> {
        read(&format!("{INDEX}<RoutingRules>{rules}</RoutingRules>"))
    }

    #[test]
    fn routing_rules_and_redirect_all_are_parsed() {
        let Ok(Website::Serve(pages)) = read_rules(&rule(
            "<Condition><KeyPrefixEquals>a/</KeyPrefixEquals><HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals>\
             </Condition><Redirect><ReplaceKeyWith>b</ReplaceKeyWith><HttpRedirectCode>302</HttpRedirectCode></Redirect>",
        )) else {
            panic!("a website with pages");
        };
        assert_eq!((pages.index.as_str(), pages.error), ("index.html", None));
        let rule = Rule {
            prefix: Some("a/".to_owned()),
            error_status: Some(404),
            target: RedirectTarget::default(),
            key: NewKey::Whole("b".to_owned()),
            status: StatusCode::FOUND,
        };
        assert_eq!(pages.rules, [rule]);
        let redirect_all =
            "<RedirectAllRequestsTo><HostName>example.org</HostName><Protocol>https</Protocol></RedirectAllRequestsTo>";
        let target = RedirectTarget { host: Some("example.org".to_owned()), protocol: Some("https".to_owned()) };
        assert_eq!(read(redirect_all), Ok(Website::RedirectAll(target)));
    }

    #[test]
    fn invalid_configurations_are_rejected_with_the_messages_of_aws() {
        let redirect_all = "<RedirectAllRequestsTo><HostName>example.org</HostName></RedirectAllRequestsTo>";
        let redirect = |content: &str| read_rules(&rule(&format!("<Redirect>{content}</Redirect>")));
        let to_host = "<Redirect><HostName>a</HostName></Redirect>";
        let on_error = |code: &str| {
            let code = format!("<HttpErrorCodeReturnedEquals>{code}</HttpErrorCodeReturnedEquals>");
            read_rules(&rule(&format!("<Condition>{code}</Condition>{to_host}")))
        };
        let many = rule(to_host).repeat(51);
        for (result, code, expected) in [
            (read(""), Code::InvalidArgument, "must be provided"),
            (read(&format!("{INDEX}{redirect_all}")), Code::InvalidRequest, "in conjunction"),
            (read(&INDEX.replace("index", "a/index")), Code::InvalidArgument, "not well formed"),
            (read_rules(&many), Code::InvalidRequest, "51 routing rules provided"),
            (read_rules(&rule("")), Code::MalformedXML, ""),
            (redirect(""), Code::MalformedXML, "at least one"),
            (redirect("<Protocol>ftp</Protocol>"), Code::InvalidRequest, "Invalid protocol"),
            (
                redirect("<HostName>a</HostName><HttpRedirectCode>300</HttpRedirectCode>"),
                Code::InvalidRequest,
                "(300) is not valid",
            ),
            (
                redirect("<HostName>a</HostName><HttpRedirectCode>200</HttpRedirectCode>"),
                Code::InvalidRequest,
                "cannot be provided",
            ),
            (
                redirect("<ReplaceKeyWith>a</ReplaceKeyWith><ReplaceKeyPrefixWith>b</ReplaceKeyPrefixWith>"),
                Code::InvalidRequest,
                "not both",
            ),
            (on_error("302"), Code::InvalidRequest, "(302) is not valid"),
        ] {
            let (actual, message) = result.unwrap_err();
            assert!(actual == code && message.contains(expected), "{actual:?}: {message}");
        }
        assert!(read_rules(&rule(to_host).repeat(50)).is_ok());
    }
}
