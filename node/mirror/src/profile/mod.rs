//! The endpoint and the credentials of a store, from the AWS configuration files.
//!
//! Credentials come only from those files and from variables. No program is run, and no metadata service is contacted.

mod ini;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use hyper::Uri;

use crate::error::{Error, Result};
use ini::Section;
pub(crate) use ini::read_text;

pub(crate) const DEFAULT_REGION: &str = "us-east-1";
/// The only profile that variables apply to. Otherwise, they would give both stores the same endpoint and key.
const DEFAULT_PROFILE: &str = "default";
/// The variables, each with the setting that it overrides. A later variable takes precedence.
const VARIABLES: [(&str, &str); 9] = [
    ("AWS_ACCESS_KEY_ID", "aws_access_key_id"),
    ("AWS_SECRET_ACCESS_KEY", "aws_secret_access_key"),
    ("AWS_SESSION_TOKEN", "aws_session_token"),
    ("AWS_DEFAULT_REGION", "region"),
    ("AWS_REGION", "region"),
    ("AWS_ENDPOINT_URL", "s3.endpoint_url"),
    ("AWS_ENDPOINT_URL_S3", "s3.endpoint_url"),
    ("AWS_ENDPOINT_URL_K2V", "k2v.endpoint_url"),
    ("AWS_CA_BUNDLE", "ca_bundle"),
];
/// Settings that obtain credentials from another source.
const UNSUPPORTED: [&str; 6] =
    ["role_arn", "credential_process", "credential_source", "sso_session", "sso_start_url", "web_identity_token_file"];
/// Parts of the names of valid settings that contain `endpoint`, but are not the URL of S3.
const OTHER_ENDPOINT_SETTINGS: [&str; 8] = [
    "k2v",
    "sts.",
    "use_",
    "regional_endpoint",
    "endpoint_discovery",
    "endpoint_mode",
    "ec2_metadata",
    "ignore_configured",
];

/// A store, and the credentials for it.
#[derive(Clone)]
pub struct Profile {
    /// The name of the profile.
    pub name: String,
    /// The region that requests are signed for.
    pub region: String,
    /// `None` for Amazon S3.
    pub(crate) endpoint: Option<Endpoint>,
    pub(crate) k2v_endpoint: Option<Endpoint>,
    /// Whether the bucket is part of the host name instead of the path.
    pub(crate) is_virtual_hosted: bool,
    pub(crate) ca_bundle: Option<PathBuf>,
    /// The ID of the access key.
    pub access_key: String,
    pub(crate) secret: String,
    pub(crate) session_token: Option<String>,
}

/// The URL of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) is_https: bool,
    /// The host, and the port unless it is the default.
    pub(crate) authority: String,
    /// The path, without a trailing slash.
    pub(crate) path: String,
}

impl Endpoint {
    fn url(&self) -> String {
        let scheme = if self.is_https { "https" } else { "http" };
        format!("{scheme}://{}{}", self.authority, self.path)
    }

    pub(crate) fn parse(url: &str) -> Option<Endpoint> {
        let uri: Uri = url.parse().ok()?;
        let (is_https, default_port) = match uri.scheme_str()?.to_ascii_lowercase().as_str() {
            "https" => (true, ":443"),
            "http" => (false, ":80"),
            _ => return None,
        };
        let authority = uri.authority()?.as_str().to_ascii_lowercase();
        (!authority.contains('@') && uri.query().is_none()).then(|| Endpoint {
            is_https,
            authority: authority.strip_suffix(default_port).unwrap_or(&authority).to_owned(),
            path: uri.path().trim_end_matches('/').to_owned(),
        })
    }
}

impl Profile {
    /// Reads a profile from the files that the AWS CLI uses.
    pub fn load(name: &str) -> Result<Profile> {
        Profile::load_with(name, &|variable| std::env::var(variable).ok())
    }

    /// Like [`Self::load`], but reads a profile that those files do not define from the file that `fallback` returns.
    pub fn load_or(name: &str, fallback: impl FnOnce() -> PathBuf) -> Result<Profile> {
        Profile::find(name, &|variable| std::env::var(variable).ok())?.or_else(|undefined| {
            let fallback = &fallback();
            let text = read_text(fallback).map_err(|error| Error::Other(format!("{undefined}; {error}")))?;
            Profile::parse(name, &text.unwrap_or_default(), fallback)?.ok_or(Error::Other(undefined))
        })
    }

    /// Reads a profile from the text of one file, without regard to variables. Returns `None` if it is not defined there.
    pub fn parse(name: &str, text: &str, path: &Path) -> Result<Option<Profile>> {
        let sections = Vec::from_iter(ini::parse(text, path)?);
        let profile = |settings: Section| {
            let ca_bundle = settings.get("ca_bundle").map(PathBuf::from);
            Profile::from_settings(name, &settings, ca_bundle)
        };
        settings_of(name, &sections)?.map(profile).transpose()
    }

    /// A profile with these settings, which have the names that they have in a file.
    pub fn new<'a>(name: &str, settings: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Profile> {
        let settings = settings.into_iter();
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Profile::from_settings(name, &settings.collect(), None)
    }

    /// The section of a configuration file that defines this profile. It contains the secret.
    pub fn to_section(&self) -> String {
        let ca_bundle = self.ca_bundle.as_ref().and_then(|path| std::path::absolute(path).ok());
        let settings = [
            ("endpoint_url", self.endpoint.as_ref().map(Endpoint::url)),
            ("k2v_endpoint_url", self.k2v_endpoint.as_ref().map(Endpoint::url)),
            ("region", Some(self.region.clone())),
            ("ca_bundle", ca_bundle.map(|path| path.display().to_string())),
            ("aws_access_key_id", Some(self.access_key.clone())),
            ("aws_secret_access_key", Some(self.secret.clone())),
            ("aws_session_token", self.session_token.clone()),
        ];
        let lines = settings.map(|(name, value)| value.map(|value| format!("{name} = {value}\n")));
        let lines: String = lines.into_iter().flatten().collect();
        let style = if self.is_virtual_hosted { "s3 =\n  addressing_style = virtual\n" } else { "" };
        format!("[profile {}]\n{lines}{style}", self.name)
    }

    /// The secret access key.
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// Whether both profiles have the same S3 endpoint.
    pub fn has_endpoint_of(&self, other: &Profile) -> bool {
        self.s3_endpoint() == other.s3_endpoint()
    }

    /// The file of certificate authorities, if a connection to the store reads one.
    pub fn ca_file(&self) -> Option<&Path> {
        let uses_tls = self.s3_endpoint().is_https || self.k2v_endpoint.as_ref().is_some_and(|k2v| k2v.is_https);
        self.ca_bundle.as_deref().filter(|_| uses_tls)
    }

    /// Whether the profile has the address of a K2V server.
    pub fn has_k2v(&self) -> bool {
        self.k2v_endpoint.is_some()
    }

    fn load_with(name: &str, environment: &dyn Fn(&str) -> Option<String>) -> Result<Profile> {
        Profile::find(name, environment)?.map_err(Error::Other)
    }

    /// The inner error is the message for a profile that is not defined.
    fn find(name: &str, environment: &dyn Fn(&str) -> Option<String>) -> Result<std::result::Result<Profile, String>> {
        let variable = |name: &str| environment(name).filter(|value| !value.is_empty());
        let home = PathBuf::from(variable("HOME").unwrap_or_else(|| "/nonexistent".to_owned()));
        let expand = |path: &str| path.strip_prefix("~/").map_or_else(|| PathBuf::from(path), |rest| home.join(rest));
        let paths = [("AWS_CONFIG_FILE", "~/.aws/config"), ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials")]
            .map(|(name, default)| expand(variable(name).as_deref().unwrap_or(default)));

        let mut sections = Vec::new();
        for path in &paths {
            sections.extend(ini::parse(&read_text(path)?.unwrap_or_default(), path)?);
        }
        let settings = settings_of(name, &sections)?;
        let mut is_defined = settings.is_some();
        let mut settings = settings.unwrap_or_default();
        if name == DEFAULT_PROFILE {
            let overrides =
                VARIABLES.iter().filter_map(|(name, setting)| Some(((*setting).to_owned(), variable(name)?)));
            let overrides: Section = overrides.collect();
            is_defined |= overrides.contains_key("aws_access_key_id");
            merge(&mut settings, overrides);
        }
        if !is_defined {
            let names = sections.iter().map(|(section, _)| profile_name(section));
            let mut names: Vec<String> = names.filter(|name| !name.contains(' ')).collect();
            names.sort();
            names.dedup();
            let next_step = if names.is_empty() {
                format!("create it with `aws configure --profile {name}`, and add its endpoint_url")
            } else {
                format!("the profiles are {}", names.join(", "))
            };
            let [config, credentials] = paths.each_ref().map(|path| path.display());
            return Ok(Err(format!("there is no profile {name} in {config} or {credentials}; {next_step}")));
        }
        let ca_bundle = settings.get("ca_bundle").cloned().or_else(|| variable("AWS_CA_BUNDLE"));
        Profile::from_settings(name, &settings, ca_bundle.as_deref().map(expand)).map(Ok)
    }

    fn from_settings(name: &str, settings: &Section, ca_bundle: Option<PathBuf>) -> Result<Profile> {
        let error = |cause: String| Error::Other(format!("the profile {name} {cause}"));
        if let Some(setting) = UNSUPPORTED.iter().find(|setting| settings.contains_key(**setting)) {
            return Err(error(format!(
                "uses {setting}, which is not supported; put the output of `aws configure export-credentials --profile \
                 {name}` into a profile with aws_access_key_id, aws_secret_access_key and aws_session_token"
            )));
        }
        let required = |setting: &str| settings.get(setting).cloned().ok_or_else(|| error(format!("has no {setting}")));
        let endpoint = |names: [&str; 2]| {
            let url = names.iter().find_map(|name| settings.get(*name));
            let invalid = || error(format!("has an invalid {}; expected a URL such as http://HOST:3900", names[1]));
            url.map(|url| Endpoint::parse(url).ok_or_else(invalid)).transpose()
        };
        let profile = Profile {
            name: name.to_owned(),
            region: settings.get("region").map_or(DEFAULT_REGION, String::as_str).to_owned(),
            endpoint: endpoint(["s3.endpoint_url", "endpoint_url"])?,
            k2v_endpoint: endpoint(["k2v.endpoint_url", "k2v_endpoint_url"])?,
            is_virtual_hosted: settings.get("s3.addressing_style").is_some_and(|style| style == "virtual"),
            ca_bundle,
            access_key: required("aws_access_key_id")?,
            secret: required("aws_secret_access_key")?,
            session_token: settings.get("aws_session_token").cloned(),
        };
        // A misspelt endpoint would send the requests to Amazon.
        let is_unrelated = |setting: &str| OTHER_ENDPOINT_SETTINGS.iter().any(|part| setting.contains(part));
        let is_misspelt = |setting: &&String| setting.contains("endpoint") && !is_unrelated(setting);
        if let Some(setting) = settings.keys().find(is_misspelt).filter(|_| profile.endpoint.is_none()) {
            return Err(error(format!("has {setting}, but no endpoint for S3; set endpoint_url")));
        }
        let texts = [Some(&profile.region), Some(&profile.access_key), profile.session_token.as_ref()];
        if !texts.iter().flatten().all(|text| text.bytes().all(|byte| byte.is_ascii_graphic())) {
            let cause = "has a space or an invisible character in its region, access key ID or session token";
            return Err(error(cause.to_owned()));
        }
        Ok(profile)
    }

    pub(crate) fn s3_endpoint(&self) -> Endpoint {
        self.endpoint.clone().unwrap_or_else(|| Endpoint {
            is_https: true,
            authority: format!("s3.{}.amazonaws.com", self.region),
            path: String::new(),
        })
    }
}

/// The AWS CLI requires the prefix in one file and forbids it in the other, which is easily confused.
fn profile_name(section: &str) -> String {
    section.strip_prefix("profile ").unwrap_or(section).to_owned()
}

/// The settings that the sections give a profile; `None` if none of them defines it.
fn settings_of(name: &str, sections: &[(String, Section)]) -> Result<Option<Section>> {
    let mut settings = None;
    for (_, section) in sections.iter().filter(|(section, _)| profile_name(section) == name) {
        merge(settings.get_or_insert_default(), section.clone());
    }
    let Some(mut settings) = settings else { return Ok(None) };
    if let Some(services) = settings.get("services").map(|name| format!("services {name}")) {
        let section = sections.iter().find(|(section, _)| *section == services);
        let missing = || Error::Other(format!("the profile {name} refers to [{services}], which is not defined"));
        settings.extend(section.ok_or_else(missing)?.1.clone());
    }
    Ok(Some(settings))
}

/// Adds settings that take precedence. An access key replaces the earlier credentials as a whole.
fn merge(settings: &mut Section, overrides: Section) {
    if overrides.contains_key("aws_access_key_id") && settings.contains_key("aws_access_key_id") {
        settings.remove("aws_secret_access_key");
        settings.remove("aws_session_token");
    }
    settings.extend(overrides);
}
