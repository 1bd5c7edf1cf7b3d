//! `trellis policy`.

use std::io::{Read, stdin};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;
use trellis_admin::{AttachmentChange, Client, GroupChange, NewPolicy, PolicyReport, routes};
use trellis_s3api::access::identity::{IdentityPolicy, from_minio};
use trellis_s3api::access::survey::UNMATCHABLE;
use trellis_store::access::identity::check_name;

use super::key_policies::{change_attachments, key_labels};
use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::{note, print_verbatim, table};

/// The most that is read of a policy file. The limit of a policy is lower, even in UTF-16.
const FILE_MAX_BYTES: u64 = 64 << 10;

/// Manage the policies of access keys, groups and roles.
#[derive(Debug, Subcommand)]
pub(crate) enum Policy {
    Set(Set),
    List(List),
    Show(Show),
    Attach(Attach),
    Detach(Detach),
    Delete(Delete),
}

/// Create or replace a policy, from a file in AWS's JSON format without `Principal`.
///
/// Other nodes apply the change within `limits.metadata_cache_ttl_ms` (2 seconds by default).
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis policy set home home.json
  trellis policy set readwrite readwrite.json --from-minio
  trellis policy set home - < home.json")]
pub(crate) struct Set {
    /// The name of the policy.
    name: String,
    /// The file, in UTF-8 or UTF-16, or `-` for the standard input.
    file: PathBuf,
    /// Keep the meaning that the policy has on MinIO, where `BUCKET/*` includes the bucket and actions include versions.
    #[arg(long)]
    from_minio: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// List the policies, and what they are attached to.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis policy list")]
pub(crate) struct List {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Print the document of a policy.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis policy show home > home.json")]
pub(crate) struct Show {
    /// The name of the policy.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Attach a policy to an access key, a role or a group.
///
/// A key under a `Deny` cannot use the admin API.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis policy attach home --key anna
  trellis policy attach home --group staff")]
pub(crate) struct Attach {
    #[command(flatten)]
    attachment: Attachment,
}

/// Detach a policy from an access key, a role or a group.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis policy detach home --key anna")]
pub(crate) struct Detach {
    #[command(flatten)]
    attachment: Attachment,
}

#[derive(Debug, Args)]
struct Attachment {
    /// The name of the policy.
    name: String,
    /// The ID or name of the access key or role.
    #[arg(long, required_unless_present = "group", conflicts_with = "group")]
    key: Option<String>,
    /// The name of the group.
    #[arg(long)]
    group: Option<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Delete a policy that is not attached.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis policy delete home")]
pub(crate) struct Delete {
    /// The name of the policy.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Policy {
    pub(crate) fn run(self) -> CliResult {
        match self {
            Policy::Set(command) => command.run(),
            Policy::List(command) => command.run(),
            Policy::Show(Show { name, admin }) => admin.with_node(async |mut node| {
                let policy = node.send(routes::GetPolicy { policy: policy_name(&name)? }).await?;
                print_warnings(&policy.warnings);
                if admin.is_json() {
                    return admin.print(&policy, |_| String::new());
                }
                print_verbatim(policy.document.trim_end());
                Ok(())
            }),
            Policy::Attach(command) => command.attachment.set(true),
            Policy::Detach(command) => command.attachment.set(false),
            Policy::Delete(Delete { name, admin }) => admin.with_node(async |mut node| {
                node.send(routes::DeletePolicy { policy: policy_name(&name)? }).await?;
                admin.print(&json!({ "deleted": name }), |_| format!("deleted policy {name}"))
            }),
        }
    }
}

impl Set {
    fn run(self) -> CliResult {
        let request = NewPolicy { document: read_policy(&self.file, self.from_minio)? };
        self.admin.with_node(async |mut node| {
            let policy = node.call(routes::SetPolicy { policy: policy_name(&self.name)? }, &request).await?;
            print_warnings(&policy.warnings);
            self.admin.print(&policy, |policy| format!("set policy {}", policy.name))
        })
    }
}

impl List {
    fn run(self) -> CliResult {
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let policies = node.send(routes::ListPolicies).await?;
            let labels = key_labels(&mut node).await?;
            let row = |policy: &PolicyReport| [policy.name.clone(), list(&policy.groups), list(&labels(&policy.keys))];
            admin.print(&policies, |policies| match policies.as_slice() {
                [] => "There are no policies. Create one with `trellis policy set NAME FILE`.".to_owned(),
                policies => table(["POLICY", "GROUPS", "KEYS"], policies.iter().map(row)),
            })
        })
    }
}

impl Attachment {
    fn set(self, is_attached: bool) -> CliResult {
        let Attachment { name, key, group, admin } = self;
        let (attach, detach, verb) = if is_attached {
            (vec![name.clone()], Vec::new(), "is attached to")
        } else {
            (Vec::new(), vec![name.clone()], "is no longer attached to")
        };
        // A misspelt name would otherwise look like a successful removal.
        let not_attached =
            |target: &str| format!("the policy {name} is not attached to {target}; see `trellis policy list`");
        admin.with_node(async |mut node| {
            let Some(key) = &key else {
                let group = group.unwrap_or_default();
                let group = super::group::group_name(&group)?;
                if !is_attached && !node.send(routes::GetGroup { group }).await?.policies.contains(&name) {
                    return Err(not_attached(&format!("the group {group}")).into());
                }
                let change = GroupChange { attach, detach, policies: None };
                let report = node.call(routes::SetGroup { group }, &change).await?;
                return admin.print(&report, |_| format!("policy {name} {verb} group {group}"));
            };
            if !is_attached && !node.send(routes::GetKeyPolicies { key }).await?.policies.contains(&name) {
                return Err(not_attached(&format!("the key {key} directly")).into());
            }
            let change = AttachmentChange { attach, detach, ..AttachmentChange::default() };
            let attachments = change_attachments(&mut node, key, &change).await?;
            admin.print(&attachments, |_| format!("policy {name} {verb} {key}"))
        })
    }
}

/// Reads and validates a policy file, or the standard input for `-`.
pub(super) fn read_policy(path: &Path, is_from_minio: bool) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        stdin().take(FILE_MAX_BYTES).read_to_end(&mut bytes)
    } else {
        std::fs::File::open(path).and_then(|file| file.take(FILE_MAX_BYTES).read_to_end(&mut bytes))
    };
    let length = read.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    if length as u64 == FILE_MAX_BYTES {
        return Err(format!("{}: a policy can have at most 20 KiB", path.display()));
    }
    let text = trellis_text::decode(&bytes).map_err(|problem| format!("{}: {problem}", path.display()))?;
    let text = unwrap_export(text);
    let text = if is_from_minio { from_minio(&text) } else { IdentityPolicy::parse(&text).map(|_| text) };
    text.map_err(|problem| format!("{}: {problem}", path.display()))
}

/// The policy in the output of `mc admin policy info` or `aws iam get-policy-version`; otherwise `text` itself.
fn unwrap_export(text: String) -> String {
    const LOCATIONS: [&str; 4] = ["/Policy", "/policyInfo/Policy", "/PolicyVersion/Document", "/PolicyDocument"];
    let json: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
    let document = LOCATIONS.iter().find_map(|location| json.pointer(location));
    match document.filter(|document| document.is_object() && json.get("Statement").is_none()) {
        Some(document) => document.to_string(),
        None => text,
    }
}

/// Warns about each `Deny` in the stored policies that cannot match. The preceding change stands if this fails.
pub(crate) async fn warn_about_denials(node: &mut Client) {
    let policies = node.send(routes::ListPolicies).await.unwrap_or_default();
    for PolicyReport { name, warnings, .. } in policies {
        for warning in warnings.iter().filter(|warning| warning.contains(UNMATCHABLE)) {
            note(format!("warning: policy {name}: {warning}"));
        }
    }
}

pub(super) fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        note(format!("warning: {warning}"));
    }
}

/// Joins names for a table cell.
pub(super) fn list(names: &[String]) -> String {
    if names.is_empty() { "-".to_owned() } else { names.join(", ") }
}

/// Validates the name of a policy.
fn policy_name(name: &str) -> Result<&str, String> {
    check_name("policy", name).map_err(|error| error.to_string())?;
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_file_is_decoded_or_rejected_with_its_name() {
        let text = r#"{"Version": "2012-10-17",
            "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/größe"}]}"#;
        let utf16 = |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_be_bytes).collect() };
        let marked = format!("\u{feff}{text}");
        let file = tempfile::NamedTempFile::new().unwrap();
        for saved in [marked.clone().into_bytes(), utf16(&marked)] {
            std::fs::write(file.path(), saved).unwrap();
            assert_eq!(read_policy(file.path(), false).as_deref(), Ok(text));
        }
        std::fs::write(file.path(), utf16(text)).unwrap();
        let expected = format!("{}: line 1 is not valid text; save the file as UTF-8", file.path().display());
        assert_eq!(read_policy(file.path(), false), Err(expected));
    }
}
