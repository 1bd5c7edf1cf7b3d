//! `trellis cluster-secret` and `trellis node revoke`.

use std::time::Duration;

use clap::{Args, Subcommand};
use trellis_admin::{
    Client, ClusterSecretReport, NodeRole, NodeStatus, OutdatedCredential, PreviewRotation, Request, RotateSecret,
    RotationPreview, routes,
};

use super::CliResult;
use super::names::id_of;
use super::status::state;
use super::terminal::admin::AdminArgs;
use super::terminal::confirm::confirmed;
use super::terminal::output::{note, short_id, table};

/// A rotation waits for offline members, and changes every encryption key.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(600);

/// Rotate the cluster secret while the cluster serves, show the remaining work, and export the secret.
#[derive(Debug, Subcommand)]
pub(super) enum ClusterSecret {
    Rotate(Rotate),
    Status(Status),
    Export(Export),
}

/// Replace the cluster secret with a new random one, and add a version to every encryption key.
///
/// The nodes of the layout receive the new secret and store it in their data directories; offline nodes do so when they
/// return. No object is rewritten, and no node has to be restarted. Open invitations become invalid. If the command is
/// interrupted, run it again on any node.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  trellis cluster-secret rotate
  trellis cluster-secret export                   back up the new secret, and configure each node with it")]
pub(super) struct Rotate {
    #[command(flatten)]
    options: RotationArgs,
}

/// Permanently exclude a stolen node, by rotating the cluster secret without it.
///
/// Neither the node nor a new one with its secret can connect afterwards. The node may be running or offline, and may
/// already have been removed. Its replicas count as offline until you replace it. The command ends with a list of the
/// credentials to replace. If it is interrupted, run it again on any remaining node.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  trellis node revoke 0123abcd
  trellis cluster-secret status                   show the remaining work

First close the peer and admin ports of the other nodes to the thief; see docs/operate/stolen-machine.md.")]
pub(super) struct Revoke {
    /// The nodes to revoke, each as its ID, a unique prefix of its ID, or its name in `trellis status`.
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    /// Revoke the nodes even if the remaining ones permanently lose a quorum, which only `trellis layout force` restores.
    #[arg(long)]
    allow_quorum_loss: bool,
    #[command(flatten)]
    options: RotationArgs,
}

/// Show the generation of the cluster secret, and the work that remains after a rotation or a revocation.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis cluster-secret status --data /var/lib/trellis")]
pub(super) struct Status {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Print the current cluster secret, for a backup and for the configuration of the nodes.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  (umask 077; trellis cluster-secret export >cluster.secret.new)")]
pub(super) struct Export {
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Args)]
struct RotationArgs {
    /// Also send the new secret to this node, which has no role. Can be repeated.
    #[arg(long, value_name = "NODE")]
    keep: Vec<String>,
    /// Accept the list of the nodes that receive the new secret, without a prompt.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl ClusterSecret {
    pub(super) fn run(self) -> CliResult {
        match self {
            ClusterSecret::Rotate(Rotate { options }) => options.rotate(&[], false),
            ClusterSecret::Status(Status { admin }) => admin.with_node(async |mut node| {
                let report = node.send(routes::GetClusterSecretReport).await?;
                admin.print(&report, |report| format_report(report, &admin.options()))
            }),
            ClusterSecret::Export(Export { admin }) => admin.with_node(async |mut node| {
                let exported = node.send(routes::ExportClusterSecret).await?;
                admin.print(&exported, |exported| exported.secret.clone())
            }),
        }
    }
}

impl Revoke {
    pub(super) fn run(self) -> CliResult {
        self.options.rotate(&self.nodes, self.allow_quorum_loss)
    }
}

impl RotationArgs {
    fn rotate(&self, revoke: &[String], allow_quorum_loss: bool) -> CliResult {
        self.admin.with_node(async |mut node: Client| {
            let mut request = PreviewRotation::default();
            for name in revoke {
                request.revoke.push(id_of(&mut node, name.clone()).await?);
            }
            for name in &self.keep {
                request.keep.push(id_of(&mut node, name.clone()).await?);
            }
            let preview = node.call(routes::PreviewClusterSecret, &request).await?;
            let nodes = node.send(routes::ListNodes).await?;
            note(format_preview(&preview, &nodes));
            if !self.yes && !confirmed("Are all nodes that receive the new secret yours?")? {
                return Err(
                    "nothing was changed. Revoke any node that you do not recognise; add --yes to confirm the \
                            list without a prompt"
                        .into(),
                );
            }
            let RotationPreview { members, revoke, .. } = preview;
            let request = RotateSecret { members, revoke, allow_quorum_loss };
            let request = Request::new(routes::RotateClusterSecret, &request).within(ROTATION_TIMEOUT);
            let report = node.execute(&request).await?;
            self.admin.print(&report, |report| {
                let report = format_report(report, &self.admin.options());
                format!("{report}\n\n{UNTRACKED_WORK}")
            })
        })
    }
}

/// The steps whose completion no node can detect.
const UNTRACKED_WORK: &str = "\
If a machine was stolen or the earlier secret has leaked, also:
- Replace the TLS certificates and the webhook credentials of the nodes.
- Review the access keys, bucket permissions, policies and lifecycle rules for changes that you did not make.
See docs/operate/stolen-machine.md.";

fn format_preview(preview: &RotationPreview, nodes: &[NodeStatus]) -> String {
    let row = |id: &String, effect: &str| {
        let node = nodes.iter().find(|node| node.id == *id);
        let role = node.map_or(NodeRole::None, |node| node.role);
        let cell = |text: Option<String>| text.filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned());
        [
            short_id(id).to_owned(),
            cell(node.map(|node| node.name.clone())),
            cell(node.and_then(|node| node.address.clone())),
            cell(node.map(|node| state(node).to_owned())),
            match role {
                NodeRole::Storage | NodeRole::Absent => "storage",
                NodeRole::Gateway => "gateway",
                NodeRole::None => "none",
            }
            .to_owned(),
            effect.to_owned(),
        ]
    };
    let groups = [
        (&preview.members, "receives the new secret"),
        (&preview.revoke, "REVOKED permanently"),
        (&preview.left_out, "disconnected, unless you add --keep"),
    ];
    let mut rows = Vec::new();
    for (ids, effect) in groups {
        rows.extend(ids.iter().map(|id| row(id, effect)));
    }
    let mut text = table(["NODE", "NAME", "ADDRESS", "STATE", "ROLE", "EFFECT"], rows);
    if !preview.revoke.is_empty() {
        text += "\nEvery existing access key and token will count as known to a revoked node, including those that you \
                 replaced after an earlier run of this command.";
    }
    if let Some(loss) = preview.quorum_loss.describe() {
        text += &format!("\nwarning: {loss}");
    }
    let waiting = preview.unavailable_partitions.saturating_sub(preview.quorum_loss.partitions);
    if waiting > 0 {
        text += &format!("\nwarning: {waiting} partitions will have no quorum until the offline nodes return");
    }
    text
}

fn format_report(report: &ClusterSecretReport, options: &str) -> String {
    let mut steps = Vec::new();
    if report.is_pending || !report.encryption_keys.is_empty() {
        steps.push("A rotation has not finished. If it is no longer running, run the same command again.".to_owned());
    }
    if !report.is_configured {
        steps.push(format!(
            "Back up the new secret, which `trellis cluster-secret export{options}` prints, and keep the earlier ones. \
             On a single node, also back up the file `cluster-secrets` in its data directory, because the new secret \
             alone does not decrypt earlier data. Then configure each node with the new secret, and restart the nodes \
             one at a time."
        ));
    }
    steps.extend(report.not_switched.iter().map(|id| {
        format!(
            "Reconnect node {}, which has not switched yet. Until then it admits anyone who has the earlier secret.",
            short_id(id)
        )
    }));
    let loss = report.quorum_loss.describe();
    steps.extend(loss.iter().map(|loss| format!("Declare the revoked nodes lost: {loss}.")));
    let replaceable = report.revoked_with_role.iter().filter(|_| loss.is_none());
    steps.extend(replaceable.map(|id| {
        let id = short_id(id);
        format!("Replace node {id}, or remove it with `trellis layout remove {id}{options}`.")
    }));
    let key_step = format!("Rotate these access keys, with `trellis key rotate ID{options}`");
    steps.extend(credential_step(&key_step, &report.access_keys));
    let token_step = format!("Delete these tokens, with `trellis token delete NAME{options}`");
    steps.extend(credential_step(&token_step, &report.tokens));

    let mut text = format!("cluster secret: generation {}, fingerprint {}", report.generation, report.fingerprint);
    if report.generation > 0 && report.is_configured {
        text += "\nconfigured on this node; the other nodes were not checked";
    }
    for key in &report.revoked {
        text += &format!("\nrevoked: node {}", short_id(key));
    }
    if !steps.is_empty() {
        text += &format!("\n\nRemaining work:\n- {}", steps.join("\n- "));
    }
    text
}

fn credential_step(instruction: &str, credentials: &[OutdatedCredential]) -> Option<String> {
    let line = |credential: &OutdatedCredential| {
        let mut line = format!("\n    {}", credential.id);
        if credential.name != credential.id {
            line += &format!("  {}", credential.name);
        }
        if credential.operator {
            line += "  (operator)";
        }
        line +=
            if credential.is_exposed { "  known to a revoked node" } else { "  only if the earlier secret has leaked" };
        line
    };
    let lines: String = credentials.iter().map(line).collect();
    (!lines.is_empty()).then(|| format!("{instruction}:{lines}"))
}
