//! `trellis role`.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;
use trellis_admin::{Client, routes};
use trellis_identity::{self as identity, NewRole, RoleChange, arn};
use trellis_store::KeyReport;

use super::provider::{pair, read_text};
use crate::CliResult;
use crate::terminal::admin::{AdminArgs, seconds};
use crate::terminal::output::{fields, format_duration, note, table, utc_time};

/// Manage roles: identities that are used only through temporary credentials.
///
/// A role owns buckets and gets permissions like an access key, so commands that take a key also take the name of a role.
#[derive(Debug, Subcommand)]
pub(crate) enum Role {
    Create(Create),
    Set(Set),
    List(List),
    Show(Show),
    Revoke(Revoke),
    Delete(Delete),
}

/// Create a role, and specify who may assume it.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis role create reports --trust-key anna --policy read-reports
  trellis role create web --trust-provider k8s --subject system:serviceaccount:web:app
  trellis role create deploy --trust-policy trust.json --max-duration 2h")]
#[command(group = clap::ArgGroup::new("trust").required(true).multiple(true).args(["trust_policy", "trust_key", "trust_provider"]))]
pub(crate) struct Create {
    /// The name of the role: letters, digits and `_+=,.@-`.
    name: String,
    #[command(flatten)]
    options: RoleOptions,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Change a role. Options that are not given stay unchanged.
///
/// Sessions keep running under a new trust policy until they expire. To end them, also run `trellis role revoke`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis role set deploy --trust-policy trust.json
  trellis role set admins --operator=false --max-duration 8h")]
pub(crate) struct Set {
    /// The name of the role.
    name: String,
    #[command(flatten)]
    options: RoleOptions,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Args)]
struct RoleOptions {
    /// A file with the trust policy, in the JSON format of AWS. Use `-` for standard input.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["trust_key", "trust_provider"])]
    trust_policy: Option<PathBuf>,
    /// Trust the access key with this ID or name. Can be repeated.
    #[arg(long, value_name = "KEY")]
    trust_key: Vec<String>,
    /// Trust the tokens of this provider that match --subject and --claim.
    #[arg(long, value_name = "PROVIDER")]
    trust_provider: Option<String>,
    /// A subject to trust, with the wildcards `*` and `?`. Can be repeated; one of them must match.
    #[arg(long, value_name = "PATTERN", requires = "trust_provider")]
    subject: Vec<String>,
    /// A claim that a token must have, with wildcards. Can be repeated; for each claim, one pattern must match.
    #[arg(long, value_name = "NAME=PATTERN", value_parser = pair, requires = "trust_provider")]
    claim: Vec<(String, String)>,
    /// The maximum duration of a session, from 15m to 12h. The default for a new role is 1h.
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    max_duration: Option<u64>,
    /// A policy of the role. Can be repeated; replaces all its policies.
    #[arg(long, value_name = "NAME")]
    policy: Vec<String>,
    /// A group of the role. Can be repeated; replaces all its groups.
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// Let sessions create buckets. All sessions of the role share these buckets.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    creates_buckets: Option<bool>,
    /// Give sessions without a session policy full access to the admin API. With a provider, this needs --subject or --claim.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    operator: Option<bool>,
}

/// List all roles.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis role list")]
pub(crate) struct List {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Show a role and its trust policy.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis role show deploy")]
pub(crate) struct Show {
    /// The name of the role.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// End all sessions of a role. Callers that the role trusts can start new ones.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis role revoke deploy")]
pub(crate) struct Revoke {
    /// The name of the role.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Delete a role that owns no bucket, and end its sessions.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis role delete deploy")]
pub(crate) struct Delete {
    /// The name of the role.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Role {
    pub(crate) fn run(self) -> CliResult {
        match self {
            Role::Create(Create { name, options, admin }) => admin.with_node(async |mut node| {
                let change = options.into_change(&mut node).await?;
                let role = node.call(routes::CreateRole, &new_role(name, change)).await?;
                print(&admin, &role)
            }),
            Role::Set(Set { name, options, admin }) => admin.with_node(async |mut node| {
                let change = options.into_change(&mut node).await?;
                if change == RoleChange::default() {
                    return Err("specify what to change; `trellis role set --help` lists the options".into());
                }
                print(&admin, &node.call(routes::ChangeRole { role: &name }, &change).await?)
            }),
            Role::List(List { admin }) => admin.with_node(async |mut node| {
                let roles = node.send(routes::ListRoles).await?;
                roles.iter().for_each(warn);
                admin.print(&roles, |roles| list(roles))
            }),
            Role::Show(Show { name, admin }) => {
                admin.with_node(async |mut node| print(&admin, &node.send(routes::GetRole { role: &name }).await?))
            }
            Role::Revoke(Revoke { name, admin }) => admin.with_node(async |mut node| {
                let role = node.send(routes::RevokeRole { role: &name }).await?;
                admin.print(&role, |_| format!("revoked all sessions of role {name}"))
            }),
            Role::Delete(Delete { name, admin }) => admin.with_node(async |mut node| {
                node.send(routes::DeleteRole { role: &name }).await?;
                admin.print(&json!({ "deleted": name }), |_| format!("deleted role {name}"))
            }),
        }
    }
}

impl RoleOptions {
    async fn into_change(self, node: &mut Client) -> Result<RoleChange, Box<dyn Error + Send + Sync>> {
        let trust_policy = self.trust_policy(node).await?;
        if !self.trust_key.is_empty() {
            check_trusted_keys(&self.trust_key, &node.send(routes::ListKeys).await?)?;
        }
        let names = |names: Vec<String>| (!names.is_empty()).then(|| BTreeSet::from_iter(names));
        Ok(RoleChange {
            trust_policy,
            max_duration_s: self.max_duration,
            creates_buckets: self.creates_buckets,
            operator: self.operator,
            policies: names(self.policy),
            groups: names(self.group),
            restore: false,
        })
    }

    /// Reads the trust policy, or generates it from the options.
    async fn trust_policy(&self, node: &mut Client) -> Result<Option<String>, Box<dyn Error + Send + Sync>> {
        if let Some(file) = &self.trust_policy {
            return Ok(Some(read_text(file)?));
        }
        let mut statements = Vec::new();
        if !self.trust_key.is_empty() {
            let users: Vec<String> = self.trust_key.iter().map(|key| format!("arn:aws:iam:::user/{key}")).collect();
            statements.push(json!({ "Effect": "Allow", "Principal": { "AWS": users }, "Action": "sts:AssumeRole" }));
        }
        if let Some(name) = &self.trust_provider {
            let provider = node.send(routes::GetProvider { provider: name }).await?;
            let subjects = self.subject.iter().map(|pattern| ("sub", pattern));
            let mut patterns: BTreeMap<String, Vec<&String>> = BTreeMap::new();
            for (claim, pattern) in subjects.chain(self.claim.iter().map(|(claim, pattern)| (claim.as_str(), pattern)))
            {
                let key = format!("{}:{claim}", arn::issuer_name(&provider.settings.issuer));
                patterns.entry(key).or_default().push(pattern);
            }
            let mut statement = json!({
                "Effect": "Allow",
                "Principal": { "Federated": provider.arn },
                "Action": "sts:AssumeRoleWithWebIdentity",
            });
            if !patterns.is_empty() {
                statement["Condition"] = json!({ "StringLike": patterns });
            } else if provider.settings.client_id.is_none() && self.operator != Some(true) {
                // Only for single sign-on is it usual to admit everyone. The node rejects an open operator role.
                note(format!(
                    "warning: this trust policy admits every user and workload that can get a token from {name}; to \
                     select some, add --subject or --claim"
                ));
            }
            statements.push(statement);
        }
        let policy = json!({ "Version": "2012-10-17", "Statement": statements });
        Ok((!statements.is_empty()).then(|| format!("{policy:#}")))
    }
}

/// Rejects the roles and child keys among these IDs and names, because neither can assume a role.
fn check_trusted_keys(references: &[String], keys: &[KeyReport]) -> Result<(), String> {
    for reference in references {
        let by_name = || keys.iter().find(|report| report.key.has_global_name(reference));
        let problem = match keys.iter().find(|report| report.key.id == *reference).or_else(by_name) {
            Some(report) if report.role => {
                "is a role, and its sessions cannot assume another one; trust the keys or the provider that it trusts"
            }
            Some(report) if report.key.parent.is_some() => {
                "was created by a bucket owner, and cannot assume a role; trust a key from `trellis key create`"
            }
            Some(_) | None => continue,
        };
        return Err(format!("--trust-key: {reference} {problem}"));
    }
    Ok(())
}

/// The request for a new role with these properties, and with the defaults for the absent ones.
pub(crate) fn new_role(name: String, properties: RoleChange) -> NewRole {
    NewRole {
        name,
        trust_policy: properties.trust_policy.unwrap_or_default(),
        max_duration_s: properties.max_duration_s,
        creates_buckets: properties.creates_buckets.unwrap_or_default(),
        operator: properties.operator.unwrap_or_default(),
        policies: properties.policies.unwrap_or_default(),
        groups: properties.groups.unwrap_or_default(),
        restore: properties.restore,
    }
}

/// Prints the warnings of the roles that a change has affected. The change was made, so a failure is only reported.
pub(crate) async fn print_warnings(node: &mut Client, is_affected: impl Fn(&identity::Role) -> bool) {
    match node.send(routes::ListRoles).await {
        Ok(roles) => roles.iter().filter(|role| is_affected(role)).for_each(warn),
        Err(error) => note(format!("warning: cannot check the trust policies of roles: {error}")),
    }
}

pub(crate) fn warn(role: &identity::Role) {
    for warning in &role.warnings {
        note(format!("warning: {warning}"));
    }
}

fn print(admin: &AdminArgs, role: &identity::Role) -> CliResult {
    admin.print(role, describe)?;
    warn(role);
    Ok(())
}

fn list(roles: &[identity::Role]) -> String {
    if roles.is_empty() {
        return "There are no roles. Create one with `trellis role create NAME --trust-key KEY`.".to_owned();
    }
    let row = |role: &identity::Role| {
        [
            role.name.clone(),
            role.arn.clone(),
            format_duration(role.max_duration_s),
            joined(&role.policies),
            joined(&role.groups),
            permissions(role),
        ]
    };
    table(["ROLE", "ARN", "MAX DURATION", "POLICIES", "GROUPS", "PERMISSIONS"], roles.iter().map(row))
}

fn describe(role: &identity::Role) -> String {
    fields([
        ("role", role.name.clone()),
        ("ARN", role.arn.clone()),
        ("ID", role.id.clone()),
        ("created", utc_time(role.created_ms)),
        ("sessions", format!("at most {}", format_duration(role.max_duration_s))),
        ("access", permissions(role)),
        ("policies", joined(&role.policies)),
        ("groups", joined(&role.groups)),
        ("trust", role.trust_policy.trim().to_owned()),
    ])
}

fn permissions(role: &identity::Role) -> String {
    let flags = [(role.operator, "operator"), (role.creates_buckets, "creates buckets")];
    let names = flags.into_iter().filter_map(|(is_set, name)| is_set.then_some(name));
    names.collect::<Vec<_>>().join(", ")
}

fn joined(names: &BTreeSet<String>) -> String {
    names.iter().cloned().collect::<Vec<_>>().join(", ")
}
