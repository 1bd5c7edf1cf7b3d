//! `trellis key check`, `inherit` and `restrict`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use trellis_admin::{
    ADMIN_ACTION, AccessCheck, AccessDecision, AttachmentChange, Client, ClientError, KeyDetails, routes,
};
use trellis_s3api::access::identity::IdentityPolicy;
use trellis_store::access::identity::Attachments;

use super::policy::{print_warnings, read_policy};
use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::{Exit, note};

/// The exit code of a check whose request would be denied. 1 and 2 are errors.
const DENIED_EXIT_CODE: u8 = 3;

/// Show whether an access key or role may perform an action, and the statement or grant that decides.
///
/// The exit code is 0 if the request would be allowed, and 3 if it would be denied.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis key check anna s3:GetObject home/anna/notes.txt
  trellis key check anna s3:ListBucket home --context s3:prefix=anna/
  trellis key check anna s3:PutObject arn:aws:s3:::photos/a.jpg --context aws:SourceIp=192.0.2.7
  trellis key check people s3:GetObject docs/a --context jwt:sub=anna --context jwt:groups=staff
  trellis key check anna 'admin:*'                   operator access to the admin API")]
pub(crate) struct Check {
    /// The ID or name of the key, as shown by `trellis key list`.
    id: String,
    /// The action, such as `s3:GetObject`.
    action: String,
    /// `BUCKET`, `BUCKET/KEY` or an ARN.
    #[arg(default_value = "*")]
    resource: String,
    /// The value of a condition key, or a claim of a role's user. Can be repeated. By default, the request arrives now, over TLS.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_fact)]
    context: Vec<(String, String)>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Let an access key inherit the policies and groups of another one, like a service account on MinIO.
///
/// The key does not inherit grants or buckets. It is suspended while the other key is disabled, expired or deleted.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis key inherit laptop --from anna
  trellis key inherit laptop --none")]
pub(crate) struct Inherit {
    /// The ID or name of the key, as shown by `trellis key list`.
    id: String,
    /// The ID or name of the key to inherit from.
    #[arg(long, value_name = "KEY", required_unless_present = "none", conflicts_with = "none")]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    from: Option<String>,
    /// End the inheritance.
    #[arg(long)]
    none: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Restrict an access key to the requests that a policy allows. That policy allows nothing by itself.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis key restrict laptop photos-only.json
  trellis key restrict laptop --none")]
pub(crate) struct Restrict {
    /// The ID or name of the key, as shown by `trellis key list`.
    id: String,
    /// The policy file, or `-` for the standard input.
    #[arg(required_unless_present = "none", conflicts_with = "none")]
    file: Option<PathBuf>,
    /// Keep the meaning that the policy has on MinIO.
    #[arg(long, conflicts_with = "none")]
    from_minio: bool,
    /// Remove the restriction.
    #[arg(long)]
    none: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

fn parse_fact(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE, such as aws:SourceIp=192.0.2.7")?;
    Ok((key.to_owned(), value.to_owned()))
}

impl Check {
    pub(super) fn run(self) -> CliResult {
        let id = self.id;
        let admin = self.admin;
        let mut context: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (key, value) in self.context {
            context.entry(key).or_default().push(value);
        }
        let request = AccessCheck {
            action: self.action,
            resource: self.resource,
            context: context.into_iter().map(|(key, values)| (key, values.join("\n"))).collect(),
        };
        admin.with_node(async |mut node| {
            let decision = node.call(routes::CheckAccess { key: &id }, &request).await?;
            let verdict = if decision.allowed { "allowed" } else { "denied" };
            admin.print(&decision, |decision| format!("{verdict}: {}", decision.reason))?;
            for name in &decision.depends_on {
                note(format!("the decision can depend on {name}; set it with --context {name}=VALUE"));
            }
            if decision.allowed { Ok(()) } else { Err(Exit(DENIED_EXIT_CODE).into()) }
        })
    }
}

impl Inherit {
    pub(super) fn run(self) -> CliResult {
        let Inherit { id, from, none, admin } = self;
        let change = AttachmentChange {
            inherits_from: Some(from.filter(|_| !none).unwrap_or_default()),
            ..AttachmentChange::default()
        };
        admin.with_node(async |mut node| {
            let attachments = change_attachments(&mut node, &id, &change).await?;
            admin.print(&attachments, |attachments| match &attachments.inherits_from {
                Some(parent) => format!("{id} inherits the policies of {parent}"),
                None => format!("{id} inherits no policies"),
            })
        })
    }
}

impl Restrict {
    pub(super) fn run(self) -> CliResult {
        let id = self.id;
        let admin = self.admin;
        let none = self.none;
        let limit = match &self.file {
            Some(file) => read_policy(file, self.from_minio)?,
            None => String::new(),
        };
        if let Ok(policy) = IdentityPolicy::parse(&limit) {
            print_warnings(policy.warnings());
        }
        let change = AttachmentChange { limit: Some(limit), ..AttachmentChange::default() };
        admin.with_node(async |mut node| {
            let attachments = change_attachments(&mut node, &id, &change).await?;
            admin.print(&attachments, |_| {
                if none {
                    format!("{id} has no limit")
                } else {
                    format!("{id} is restricted to the requests that the policy allows")
                }
            })
        })
    }
}

/// Changes the policies of a key, and warns if they keep an operator out of the admin API.
pub(super) async fn change_attachments(
    node: &mut Client,
    key: &str,
    change: &AttachmentChange,
) -> Result<Attachments, ClientError> {
    let attachments = node.call(routes::ChangeKeyPolicies { key }, change).await?;
    let KeyDetails { report, warnings, .. } = node.send(routes::GetKey { key }).await?;
    print_warnings(&warnings);
    if report.key.operator && !report.disabled {
        let request = AccessCheck { action: ADMIN_ACTION.to_owned(), ..AccessCheck::default() };
        if let Ok(AccessDecision { allowed: false, reason, .. }) =
            node.call(routes::CheckAccess { key }, &request).await
        {
            note(format!("warning: {key} is an operator, but {reason}"));
        }
    }
    Ok(attachments)
}

/// A function that replaces key IDs with names, where the keys have one.
pub(super) async fn key_labels(node: &mut Client) -> Result<impl Fn(&[String]) -> Vec<String> + use<>, ClientError> {
    let keys = node.send(routes::ListKeys).await?;
    let named = keys.into_iter().map(|report| report.key).filter(|key| !key.name.is_empty());
    let names: BTreeMap<String, String> = named.map(|key| (key.id, key.qualified_name.unwrap_or(key.name))).collect();
    Ok(move |ids: &[String]| -> Vec<String> { ids.iter().map(|id| names.get(id).unwrap_or(id).clone()).collect() })
}
