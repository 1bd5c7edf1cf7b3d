//! `trellis provider`.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;
use trellis_admin::{Client, routes};
use trellis_env::secret_file;
use trellis_identity::{
    NewProvider, ProviderChange, ProviderReport, ProviderSecret, ProviderSettings, TokenCheck, TokenTest,
    TokenTestReport, parse_key_set,
};

use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::{Exit, fields, note, table, utc_time};

/// A larger file cannot be a policy, a key set, a certificate or a token.
const FILE_MAX_BYTES: u64 = 1 << 20;

/// Manage OpenID Connect providers, whose tokens can be exchanged for temporary credentials.
#[derive(Debug, Subcommand)]
pub(crate) enum Provider {
    Add(Add),
    Set(Set),
    List(List),
    Show(Show),
    Test(Test),
    Remove(Remove),
}

/// Add a provider, and fetch its signing keys.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis provider add github --issuer https://token.actions.githubusercontent.com --audience trellis
  kubectl get --raw /openid/v1/jwks | trellis provider add k8s --keys-file - \\
      --issuer https://kubernetes.default.svc.cluster.local --audience trellis")]
pub(crate) struct Add {
    /// The name of the provider: letters, digits, `-`, `_` and `.`.
    name: String,
    /// The issuer, exactly as in the claim `iss` of the tokens.
    #[arg(long, value_name = "URL")]
    issuer: String,
    #[command(flatten)]
    options: ProviderOptions,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Change a provider, and make all nodes reload its signing keys. Sessions that lose a mapping end.
///
/// Options that are not given stay unchanged. An option that can be repeated replaces the complete list. An empty value
/// removes a setting.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis provider set k8s --keys-file jwks.json
  trellis provider set sso --map-group family=photos --map-group admins=backups
  trellis provider set sso --default-role '' --client-id ''")]
pub(crate) struct Set {
    /// The name of the provider.
    name: String,
    #[command(flatten)]
    options: ProviderOptions,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Args)]
struct ProviderOptions {
    /// A value that tokens must have in the claim `aud`. Can be repeated.
    #[arg(long, value_name = "AUDIENCE")]
    audience: Vec<String>,
    /// A PEM file with the certificate authority of the provider, instead of those of the operating system.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<String>,
    /// A file with the signing keys as a JWK set, which are then not fetched. Use `-` for standard input.
    #[arg(long, value_name = "FILE")]
    keys_file: Option<String>,
    /// The URL of the signing keys, instead of the one in the discovery document.
    #[arg(long, value_name = "URL")]
    keys_url: Option<String>,
    /// A file with a bearer token, with which nodes fetch the discovery document and the keys.
    #[arg(long, value_name = "FILE")]
    bearer_token_file: Option<String>,
    /// A claim that policies can use as `jwt:CLAIM`, in addition to `iss`, `sub` and `aud`. Can be repeated.
    #[arg(long, value_name = "CLAIM")]
    keep_claim: Vec<String>,
    /// The claim whose values --map-group and --map-role map, or a path such as `realm_access.roles`. The default is `groups`.
    #[arg(long, value_name = "CLAIM")]
    groups_claim: Option<String>,
    /// Give sessions a group if the groups claim has a value. Can be repeated.
    #[arg(long, value_name = "VALUE=GROUP")]
    map_group: Vec<String>,
    /// Use a role instead of the default role if the groups claim has a value. Can be repeated; the first match applies.
    #[arg(long, value_name = "VALUE=ROLE")]
    map_role: Vec<String>,
    /// The role for console sign-in, and for requests that name no role.
    #[arg(long, value_name = "ROLE")]
    default_role: Option<String>,
    /// The client ID of the console at the provider, which enables console sign-in.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// A file with the client secret of the console.
    #[arg(long, value_name = "FILE")]
    client_secret_file: Option<String>,
    /// A URL of the console to which the provider redirects after a sign-in. Can be repeated.
    #[arg(long, value_name = "URL")]
    redirect_uri: Vec<String>,
    /// A scope that the console requests. Can be repeated.
    #[arg(long, value_name = "SCOPE")]
    scope: Vec<String>,
}

/// List all providers.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis provider list")]
pub(crate) struct List {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Show the settings and the signing keys of a provider.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis provider show github")]
pub(crate) struct Show {
    /// The name of the provider.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Fetch the signing keys of a provider, and explain why a token is accepted or rejected. No session is started.
///
/// The exit code is 1 if the token is rejected or, without a token, if the keys cannot be fetched.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis provider test github
  kubectl create token app --audience trellis | trellis provider test k8s --token-file - --role web")]
pub(crate) struct Test {
    /// The name of the provider.
    name: String,
    /// A file with a token of the provider. Use `-` for standard input.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Also evaluate the trust policy of this role. The default is the provider's mapped or default role.
    #[arg(long, value_name = "ROLE", requires = "token_file")]
    role: Option<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Remove a provider, and end all sessions that its tokens have started.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis provider remove github")]
pub(crate) struct Remove {
    /// The name of the provider.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// The settings and secrets that a command or a file specifies. `None` keeps a value, and an empty one removes it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Overlay {
    pub(crate) audiences: Option<Vec<String>>,
    pub(crate) ca: Option<String>,
    pub(crate) keys: Option<String>,
    pub(crate) keys_url: Option<String>,
    pub(crate) claims: Option<Vec<String>>,
    pub(crate) groups_claim: Option<String>,
    pub(crate) groups: Option<BTreeMap<String, Vec<String>>>,
    pub(crate) roles: Option<Vec<(String, String)>>,
    pub(crate) default_role: Option<String>,
    pub(crate) client_id: Option<String>,
    pub(crate) redirect_uris: Option<Vec<String>>,
    pub(crate) scopes: Option<Vec<String>>,
    pub(crate) client_secret: Option<ProviderSecret>,
    pub(crate) bearer_token: Option<ProviderSecret>,
}

impl Provider {
    pub(crate) fn run(self) -> CliResult {
        match self {
            Provider::Add(command) => command.run(),
            Provider::Set(Set { name, options, admin }) => {
                let overlay = options.read()?;
                admin.with_node(async |mut node| {
                    let current = node.send(routes::GetProvider { provider: &name }).await?;
                    let change = overlay.change(current.settings)?;
                    let changed = node.call(routes::ChangeProvider { provider: &name }, &change).await?;
                    print_warnings(&mut node, &changed).await;
                    super::policy::warn_about_denials(&mut node).await;
                    admin.print(&changed, describe)
                })
            }
            Provider::List(List { admin }) => admin.with_node(async |mut node| {
                let providers = node.send(routes::ListProviders).await?;
                admin.print(&providers, |providers| list(providers))
            }),
            Provider::Show(Show { name, admin }) => admin.with_node(async |mut node| {
                admin.print(&node.send(routes::GetProvider { provider: &name }).await?, describe)
            }),
            Provider::Test(command) => command.run(),
            Provider::Remove(Remove { name, admin }) => admin.with_node(async |mut node| {
                node.send(routes::RemoveProvider { provider: &name }).await?;
                admin.print(&json!({ "deleted": name }), |_| format!("removed provider {name}"))
            }),
        }
    }
}

impl Add {
    fn run(self) -> CliResult {
        let request = self.options.read()?.new_provider(self.name, self.issuer)?;
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let added = node.call(routes::AddProvider, &request).await?;
            print_warnings(&mut node, &added).await;
            admin.print(&added, describe)
        })
    }
}

impl Test {
    fn run(self) -> CliResult {
        let request = TokenTest { token: self.token_file.as_deref().map(read_text).transpose()?, role: self.role };
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let report = node.call(routes::TestProvider { provider: &self.name }, &request).await?;
            admin.print(&report, explain)?;
            if report.accepted { Ok(()) } else { Err(Exit(1).into()) }
        })
    }
}

impl ProviderOptions {
    fn read(self) -> Result<Overlay, String> {
        let list = |items: Vec<String>| {
            (!items.is_empty()).then(|| items.into_iter().filter(|item| !item.is_empty()).collect())
        };
        let file = |name: Option<String>, read: fn(&Path) -> Result<String, String>| {
            let content = name.map(|name| if name.is_empty() { Ok(name) } else { read(Path::new(&name)) });
            content.transpose()
        };
        let mut groups: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (value, group) in
            mappings(&self.map_group).ok_or("--map-group expects VALUE=GROUP, such as family=photos")?
        {
            groups.entry(value).or_default().push(group);
        }
        let roles = mappings(&self.map_role).ok_or("--map-role expects VALUE=ROLE, such as it=admins")?;
        Ok(Overlay {
            audiences: list(self.audience),
            ca: file(self.ca_file, read_text)?,
            keys: file(self.keys_file, read_text)?,
            keys_url: self.keys_url,
            claims: list(self.keep_claim),
            groups_claim: self.groups_claim,
            groups: (!self.map_group.is_empty()).then_some(groups),
            roles: (!self.map_role.is_empty()).then_some(roles),
            default_role: self.default_role,
            client_id: self.client_id,
            redirect_uris: list(self.redirect_uri),
            scopes: list(self.scope),
            client_secret: file(self.client_secret_file, read_secret)?.map(ProviderSecret),
            bearer_token: file(self.bearer_token_file, read_secret)?.map(ProviderSecret),
        })
    }
}

impl Overlay {
    /// The request that applies these values to the current settings.
    pub(crate) fn change(self, current: ProviderSettings) -> Result<ProviderChange, String> {
        let text = |new: Option<String>, current: Option<String>| new.or(current).filter(|text| !text.is_empty());
        let keys = match self.keys.as_deref() {
            None => current.keys,
            Some("") => None,
            Some(text) => Some(parse_key_set(text)?),
        };
        let settings = ProviderSettings {
            issuer: current.issuer,
            audiences: self.audiences.unwrap_or(current.audiences),
            ca: text(self.ca, current.ca),
            keys,
            keys_url: text(self.keys_url, current.keys_url),
            claims: self.claims.unwrap_or(current.claims),
            groups_claim: text(self.groups_claim, current.groups_claim),
            groups: self.groups.unwrap_or(current.groups),
            roles: self.roles.unwrap_or(current.roles),
            default_role: text(self.default_role, current.default_role),
            client_id: text(self.client_id, current.client_id),
            redirect_uris: self.redirect_uris.unwrap_or(current.redirect_uris),
            scopes: self.scopes.unwrap_or(current.scopes),
        };
        Ok(ProviderChange {
            settings,
            client_secret: self.client_secret,
            bearer_token: self.bearer_token,
            restore: false,
        })
    }

    /// The request for a new provider with these values.
    pub(crate) fn new_provider(self, name: String, issuer: String) -> Result<NewProvider, String> {
        let defaults = ProviderSettings { issuer, ..ProviderSettings::default() };
        Ok(self.change(defaults)?.with_name(name))
    }
}

/// Parses options of the form `VALUE=NAME`. A value can be an LDAP name, such as `cn=staff,dc=example`.
fn mappings(options: &[String]) -> Option<Vec<(String, String)>> {
    let parse = |text: &String| text.rsplit_once('=').map(|(value, name)| (value.to_owned(), name.to_owned()));
    options.iter().filter(|text| !text.is_empty()).map(parse).collect()
}

/// Parses `NAME=VALUE`.
pub(super) fn pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, value) = pair.ok_or("expected a name, `=` and a value")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Reads a text file, or standard input for `-`. An empty file is an error, because it would remove a setting.
pub(crate) fn read_text(file: &Path) -> Result<String, String> {
    let read = || {
        let source: Box<dyn Read> =
            if file == Path::new("-") { Box::new(io::stdin()) } else { Box::new(std::fs::File::open(file)?) };
        let mut bytes = Vec::new();
        source.take(FILE_MAX_BYTES + 1).read_to_end(&mut bytes).map(|_| bytes)
    };
    let content = match read() {
        Err(error) => Err(format!("cannot read the file: {error}")),
        Ok(bytes) if bytes.len() as u64 > FILE_MAX_BYTES => Err("the file is larger than 1 MiB".to_owned()),
        Ok(bytes) => match trellis_text::decode(&bytes) {
            Ok(text) if text.trim_ascii().is_empty() => Err("the file is empty".to_owned()),
            decoded => decoded.map_err(|error| error.to_string()),
        },
    };
    content.map_err(|problem| format!("{}: {problem}", file.display()))
}

/// Reads a file that contains only a secret, or standard input for `-`.
pub(crate) fn read_secret(file: &Path) -> Result<String, String> {
    if file == Path::new("-") { Ok(read_text(file)?.trim().to_owned()) } else { secret_file::read_provided(file) }
}

/// Prints why the keys of a provider could not be fetched after a change, and the warnings of the roles that trust it.
pub(crate) async fn print_warnings(node: &mut Client, provider: &ProviderReport) {
    super::role::print_warnings(node, |role| role.trusts_issuer(&provider.settings.issuer)).await;
    if let Some(warning) = &provider.warning {
        note(format!(
            "warning: cannot fetch from the provider {0}: {warning}; nodes retry when they receive a token, and `trellis \
             provider test {0}` retries now",
            provider.name
        ));
    }
}

fn list(providers: &[ProviderReport]) -> String {
    if providers.is_empty() {
        return "There are no providers. Add one with `trellis provider add NAME --issuer URL --audience trellis`."
            .to_owned();
    }
    let row = |provider: &ProviderReport| {
        let audiences = provider.settings.audiences.iter().chain(&provider.settings.client_id);
        let audiences = audiences.cloned().collect::<Vec<_>>().join(", ");
        [provider.name.clone(), provider.arn.clone(), audiences, key_origin(provider)]
    };
    table(["PROVIDER", "ARN", "AUDIENCES", "KEYS"], providers.iter().map(row))
}

fn key_origin(provider: &ProviderReport) -> String {
    match (&provider.settings.keys, provider.keys_fetched_ms) {
        (Some(_), _) => "from a file".to_owned(),
        (None, Some(time_ms)) => format!("fetched {}", utc_time(time_ms)),
        (None, None) => "not fetched yet".to_owned(),
    }
}

fn describe(provider: &ProviderReport) -> String {
    let settings = &provider.settings;
    let mappings = (settings.groups.iter())
        .map(|(value, groups)| format!("{}={value}: {}", settings.groups_claim(), groups.join(", ")));
    let roles = settings.roles.iter().map(|(value, role)| format!("{}={value}: {role}", settings.groups_claim()));
    let roles: Vec<String> = roles.chain(settings.default_role.clone()).collect();
    let present = |items: &[(bool, &str)]| {
        let names = items.iter().filter(|(is_present, _)| *is_present).map(|(_, name)| *name);
        names.collect::<Vec<_>>().join(", ")
    };
    let stored = [
        (settings.ca.is_some(), "certificate authority"),
        (provider.has_bearer_token, "bearer token"),
        (provider.has_client_secret, "client secret"),
    ];
    fields([
        ("provider", provider.name.clone()),
        ("issuer", settings.issuer.clone()),
        ("ARN", provider.arn.clone()),
        ("audiences", settings.audiences.join(", ")),
        ("keys", key_origin(provider)),
        ("key IDs", provider.key_ids.join("\n").replace(|c: char| c.is_control() && c != '\n', "?")),
        ("keys URL", settings.keys_url.clone().unwrap_or_default()),
        ("stored", present(&stored)),
        ("claims", settings.claims.join(", ")),
        ("groups", mappings.collect::<Vec<_>>().join("\n")),
        ("role", roles.join("\n")),
        ("client ID", settings.client_id.clone().unwrap_or_default()),
        ("redirects", settings.redirect_uris.join("\n")),
        ("scopes", settings.scopes.join(" ")),
    ])
}

fn explain(report: &TokenTestReport) -> String {
    let row = |check: &TokenCheck| {
        let result = if check.passed { "ok" } else { "FAILED" };
        [check.name.clone(), result.to_owned(), check.detail.clone()]
    };
    let mut text = table(["CHECK", "RESULT", "DETAIL"], report.checks.iter().map(row));
    if let Some(claims) = &report.claims {
        let verdict = match (report.accepted, report.checks.iter().any(|check| check.name == "trust")) {
            (true, true) => "The token is accepted.",
            (true, false) => "The token is valid. To evaluate the trust policy of a role, add --role.",
            (false, _) => "The token is rejected.",
        };
        let details = fields([("claims", format!("{:#}", json!(claims))), ("groups", report.groups.join(", "))]);
        text = format!("{text}\n\n{details}\n\n{verdict}");
    }
    text
}
