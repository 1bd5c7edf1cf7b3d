//! Cross-origin resource sharing (CORS) rules of a bucket.
//!
//! A browser sends the page's site in `Origin`, and exposes a response to the page only if its headers allow that.
//! Before a request that an HTML form could not send, it also sends a preflight request. As in S3, the first matching
//! rule applies, and preflight and actual requests receive the same CORS headers.

use hyper::Method;
use hyper::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, HeaderMap, HeaderName, HeaderValue, ORIGIN, VARY,
};

use crate::http::error::{Code, S3Error};
use crate::http::xml::schema::{group, int, text, token};
use crate::http::xml::{self, Element, Schema};

/// The maximum size of a CORS configuration.
pub(crate) const DOCUMENT_MAX_BYTES: u64 = 64 << 10;
/// The maximum number of rules per bucket.
const RULES_MAX: usize = 100;
/// The maximum length of a rule ID.
const ID_MAX_CHARACTERS: usize = 255;
/// The maximum number of names in `Access-Control-Request-Headers`. Real pages need only a few.
const REQUESTED_HEADERS_MAX: usize = 100;
/// The methods that a rule can allow.
const METHODS: [&str; 5] = ["GET", "PUT", "HEAD", "POST", "DELETE"];
/// The `Vary` header of a response for which a rule matched.
const VARY_HEADERS: &str = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";

const CONFIGURATION: Schema = group("CORSConfiguration", &[RULE.required().repeated()]);
const RULE: Schema = group(
    "CORSRule",
    &[
        token("AllowedHeader").repeated(),
        token("AllowedMethod").required().repeated(),
        token("AllowedOrigin").required().repeated(),
        token("ExposeHeader").repeated(),
        text("ID"),
        int("MaxAgeSeconds"),
    ],
);

/// The parsed CORS rules of a bucket.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Rules(Vec<Rule>);

#[derive(Debug, PartialEq, Eq)]
struct Rule {
    origins: Vec<Pattern>,
    methods: Vec<String>,
    /// The allowed request headers, in lower case.
    headers: Vec<Pattern>,
    /// The headers that are added to every response for which the rule matches.
    response_headers: Vec<(HeaderName, HeaderValue)>,
}

/// A pattern with at most one `*`, which matches any characters.
#[derive(Debug, PartialEq, Eq)]
struct Pattern {
    prefix: String,
    /// The text after the `*`, if there is one.
    suffix: Option<String>,
}

/// The properties of a cross-origin request that rules match on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CorsRequest {
    origin: String,
    /// `Access-Control-Request-Method` if it is present, and otherwise the method of the request.
    pub(crate) method: String,
    /// The names in `Access-Control-Request-Headers`, in lower case.
    headers: Vec<String>,
}

impl Rules {
    /// Parses a configuration and validates it as S3 does. Also returns the canonical document to store.
    pub(crate) fn parse(document: &[u8]) -> Result<(Rules, String), S3Error> {
        let configuration = xml::read(document, &CONFIGURATION)?;
        if configuration.children("CORSRule").count() > RULES_MAX {
            let text = format!("The number of CORS rules should not exceed allowed limit of {RULES_MAX} rules.");
            return Err(S3Error::with(Code::InvalidRequest, text));
        }
        let rules = configuration.children("CORSRule").map(Rule::new);
        let rules = Rules(rules.collect::<Result<_, _>>()?);
        Ok((rules, configuration.to_document()))
    }

    /// The CORS response headers of the first matching rule; `None` if no rule matches.
    pub(crate) fn allow(&self, request: &CorsRequest) -> Option<HeaderMap> {
        let mut rules = self.0.iter().filter(|_| request.headers.len() <= REQUESTED_HEADERS_MAX);
        rules.find_map(|rule| rule.allow(request))
    }
}

impl Rule {
    fn new(rule: &Element) -> Result<Rule, S3Error> {
        let invalid = |text: String| S3Error::with(Code::InvalidRequest, text);
        let list = |name| rule.texts(name).map(str::to_owned).collect::<Vec<String>>();
        let headers = list("AllowedHeader");
        let exposed = list("ExposeHeader");
        let methods = list("AllowedMethod");
        if let Some(method) = methods.iter().find(|name| !METHODS.contains(&name.as_str())) {
            let text = format!("Found unsupported HTTP method in CORS config. Unsupported method is {method}");
            return Err(invalid(text));
        }
        let patterns = |element: &str, texts: &[String]| {
            let pattern = |text: &String| {
                let message = || format!("{element} \"{text}\" can not have more than one wildcard.");
                Pattern::parse(text).ok_or_else(|| invalid(message()))
            };
            texts.iter().map(pattern).collect::<Result<Vec<Pattern>, S3Error>>()
        };
        if let Some(name) = exposed.iter().find(|name| name.contains('*')) {
            let text = "contains wildcard. We currently do not support wildcard for ExposeHeader.";
            return Err(invalid(format!("ExposeHeader \"{name}\" {text}")));
        }
        if rule.text("ID").is_some_and(|id| id.chars().count() > ID_MAX_CHARACTERS) {
            return Err(invalid(format!("A rule ID can have at most {ID_MAX_CHARACTERS} characters.")));
        }
        let age = rule.integer("MaxAgeSeconds");
        if age.is_some_and(|seconds| seconds < 0) {
            return Err(invalid("MaxAgeSeconds must not be negative.".to_owned()));
        }
        let mut response_headers = vec![(ACCESS_CONTROL_ALLOW_METHODS, methods.join(", "))];
        response_headers.extend((!exposed.is_empty()).then(|| (ACCESS_CONTROL_EXPOSE_HEADERS, exposed.join(", "))));
        response_headers.extend(age.map(|seconds| (ACCESS_CONTROL_MAX_AGE, seconds.to_string())));
        let value = |(name, text): (HeaderName, String)| {
            let invalid_value = || invalid(format!("\"{text}\" is not a valid HTTP header value."));
            Ok((name, HeaderValue::from_str(&text).map_err(|_| invalid_value())?))
        };
        Ok(Rule {
            origins: patterns("AllowedOrigin", &list("AllowedOrigin"))?,
            methods,
            headers: patterns("AllowedHeader", &headers.iter().map(|name| name.to_lowercase()).collect::<Vec<_>>())?,
            response_headers: response_headers.into_iter().map(value).collect::<Result<_, S3Error>>()?,
        })
    }

    fn allow(&self, request: &CorsRequest) -> Option<HeaderMap> {
        let is_allowed = |header: &String| self.headers.iter().any(|pattern| pattern.matches(header));
        let matches = self.methods.contains(&request.method) && request.headers.iter().all(is_allowed);
        let mut origins = self.origins.iter().filter(|pattern| matches && pattern.matches(&request.origin));
        let first = origins.next()?;
        let mut response: HeaderMap = self.response_headers.iter().cloned().collect();
        // The standard allows credentials only with an explicit origin, not with `*`.
        if first.is_wildcard() && origins.all(Pattern::is_wildcard) {
            response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
        } else {
            response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_str(&request.origin).ok()?);
            response.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        if !request.headers.is_empty() {
            let headers = HeaderValue::from_str(&request.headers.join(", ")).ok()?;
            response.insert(ACCESS_CONTROL_ALLOW_HEADERS, headers);
        }
        response.insert(VARY, HeaderValue::from_static(VARY_HEADERS));
        Some(response)
    }
}

impl Pattern {
    /// Parses a pattern. Returns `None` if the text has more than one `*`.
    fn parse(text: &str) -> Option<Pattern> {
        let (prefix, suffix) = match text.split_once('*') {
            Some((prefix, suffix)) => (prefix, Some(suffix.to_owned())),
            None => (text, None),
        };
        let pattern = Pattern { prefix: prefix.to_owned(), suffix };
        pattern.suffix.as_ref().is_none_or(|suffix| !suffix.contains('*')).then_some(pattern)
    }

    fn matches(&self, text: &str) -> bool {
        match (text.strip_prefix(&self.prefix), &self.suffix) {
            (Some(rest), Some(suffix)) => rest.ends_with(suffix),
            (Some(rest), None) => rest.is_empty(),
            (None, _) => false,
        }
    }

    fn is_wildcard(&self) -> bool {
        self.prefix.is_empty() && self.suffix.as_ref().is_some_and(String::is_empty)
    }
}

impl CorsRequest {
    /// Extracts the CORS properties of a request; `None` if it has no `Origin` header.
    pub(crate) fn from_request(method: &Method, headers: &HeaderMap) -> Option<CorsRequest> {
        let text = |name: HeaderName| headers.get(name)?.to_str().ok();
        let origin = text(ORIGIN)?.to_owned();
        let names = text(ACCESS_CONTROL_REQUEST_HEADERS).unwrap_or_default().split(',');
        Some(CorsRequest {
            origin,
            method: text(ACCESS_CONTROL_REQUEST_METHOD).unwrap_or(method.as_str()).to_owned(),
            headers: names.map(|name| name.trim().to_lowercase()).filter(|name| !name.is_empty()).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(rules: &str) -> String {
        format!("<CORSConfiguration>{rules}</CORSConfiguration>")
    }

    fn rules(text: &str) -> Rules {
        Rules::parse(document(text).as_bytes()).unwrap().0
    }

    fn rule(origin: &str, method: &str, extra_elements: &str) -> String {
        format!(
            "<CORSRule><AllowedOrigin>{origin}</AllowedOrigin><AllowedMethod>{method}</AllowedMethod>{extra_elements}</CORSRule>"
        )
    }

    fn request(origin: &str, method: &str, headers: &[&str]) -> CorsRequest {
        CorsRequest {
            origin: origin.to_owned(),
            method: method.to_owned(),
            headers: headers.iter().map(|&name| name.to_owned()).collect(),
        }
    }

    fn header(response: &Option<HeaderMap>, name: HeaderName) -> Option<&str> {
        response.as_ref()?.get(name)?.to_str().ok()
    }

    #[test]
    fn wildcard_in_an_origin_matches_any_characters() {
        let cases = [
            ("*suffix", "foo.suffix", true),
            ("*suffix", "foo.suffix.get", false),
            ("start*end", "startend", true),
            ("start*end", "start12end", true),
            ("start*end", "0start12end", false),
            ("aba*aba", "ababa", false),
            ("prefix*", "prefix", true),
            ("prefix*", "bla.prefix", false),
            ("https://a.example", "https://a.example", true),
            ("https://a.example", "https://a.example:1", false),
        ];
        for (pattern, origin, matches) in cases {
            let response = rules(&rule(pattern, "GET", "")).allow(&request(origin, "GET", &[]));
            assert_eq!(response.is_some(), matches, "{pattern} {origin}");
        }
    }

    #[test]
    fn first_matching_rule_determines_the_headers() {
        let extra_elements =
            "<AllowedHeader>X-Amz-*</AllowedHeader><MaxAgeSeconds>7</MaxAgeSeconds><ExposeHeader>ETag</ExposeHeader>";
        let rules = rules(&(rule("https://a", "PUT", extra_elements) + &rule("*", "PUT", "") + &rule("*", "GET", "")));
        let explicit = rules.allow(&request("https://a", "PUT", &["x-amz-date", "x-amz-acl"]));
        assert_eq!(header(&explicit, ACCESS_CONTROL_ALLOW_ORIGIN), Some("https://a"));
        assert_eq!(header(&explicit, ACCESS_CONTROL_ALLOW_CREDENTIALS), Some("true"));
        assert_eq!(header(&explicit, ACCESS_CONTROL_ALLOW_HEADERS), Some("x-amz-date, x-amz-acl"));
        assert_eq!(header(&explicit, ACCESS_CONTROL_MAX_AGE), Some("7"));
        assert_eq!(header(&explicit, ACCESS_CONTROL_EXPOSE_HEADERS), Some("ETag"));
        let wildcard = rules.allow(&request("https://b", "PUT", &[]));
        assert_eq!(header(&wildcard, ACCESS_CONTROL_ALLOW_ORIGIN), Some("*"));
        assert_eq!(header(&wildcard, ACCESS_CONTROL_ALLOW_CREDENTIALS), None);
        assert_eq!(header(&wildcard, VARY), Some(VARY_HEADERS));
        assert_eq!(rules.allow(&request("https://a", "PUT", &["content-type"])), None);
        assert_eq!(rules.allow(&request("https://a", "HEAD", &[])), None);
        let requested = |number| rules.allow(&request("https://a", "PUT", &vec!["x-amz-date"; number]));
        assert!(requested(REQUESTED_HEADERS_MAX).is_some() && requested(REQUESTED_HEADERS_MAX + 1).is_none());
    }

    #[test]
    fn invalid_rules_are_rejected_with_the_messages_of_s3() {
        let rejected = |rules: &str| {
            let error = Rules::parse(document(rules).as_bytes()).unwrap_err();
            (error.code, error.message.into_owned())
        };
        let cases = [
            (rule("*", "PATCH", ""), "Unsupported method is PATCH"),
            (rule("*a*", "GET", ""), "AllowedOrigin \"*a*\" can not have more than one wildcard."),
            (
                rule("*", "GET", "<AllowedHeader>**</AllowedHeader>"),
                "AllowedHeader \"**\" can not have more than one wildcard.",
            ),
            (rule("*", "GET", "<ExposeHeader>*</ExposeHeader>"), "contains wildcard"),
            (rule("*", "GET", "").repeat(101), "limit of 100 rules"),
            (rule("*", "GET", "<MaxAgeSeconds>-1</MaxAgeSeconds>"), "negative"),
        ];
        for (rules, expected) in cases {
            let (code, message) = rejected(&rules);
            assert_eq!(code, Code::InvalidRequest, "{message}");
            assert!(message.contains(expected), "{message}");
        }
        for rules in ["", "<CORSRule/>", "<CORSRule><AllowedMethod>GET</AllowedMethod></CORSRule>"] {
            assert_eq!(rejected(rules).0, Code::MalformedXML, "{rules}");
        }
    }

    #[test]
    fn stored_document_parses_to_the_same_rules() {
        let extra_elements = "<ID> a&lt;b </ID><AllowedHeader>x-AMZ-a</AllowedHeader><MaxAgeSeconds>0</MaxAgeSeconds>";
        let (rules, stored) = Rules::parse(document(&rule("", "GET", extra_elements)).as_bytes()).unwrap();
        let (reparsed, stored_again) = Rules::parse(stored.as_bytes()).unwrap();
        assert_eq!((reparsed, &stored_again), (rules, &stored));
        assert!(
            stored.contains("<AllowedHeader>x-AMZ-a</AllowedHeader>") && stored.contains("<ID> a&lt;b </ID>"),
            "{stored}"
        );
    }
}
