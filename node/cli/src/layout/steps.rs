//! The commands that stage, preview, apply and revert changes of the layout.

use clap::Args;
use serde::Serialize;
use trellis_admin::layout::{
    self, Applied, Change, ChangeRequest, CodeChoice, OfflinePolicy, Role, RoleReport, ShareChanges, StagedReport,
};
use trellis_admin::{Client, ClientError, routes};
use trellis_config::Redundancy;
use trellis_env::size::parse_bytes;

use super::format::{coding_notes, replicas_warning, tolerance};
use super::healing::{self, DurationOrOff, parse_duration_or_off};
use super::offline::waiting_for;
use super::{disks, show};
use crate::CliResult;
use crate::backup::warn_of_stopping_backups;
use crate::names::id_of;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::{note, print_line};
use crate::terminal::progress::{POLL_INTERVAL, Progress, Step};

/// Stage a new or changed role for a node. Omitted options keep their values.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis layout assign 0123abcd --zone garden --capacity 2TB
  trellis layout assign 0123abcd --zone garden --gateway --tag rack-3
  trellis layout assign 0123abcd --zone cloud --witness
  trellis layout assign 0123abcd --zone attic       the node moved to another zone

The change is staged on the queried node, and takes effect with `trellis layout apply`.")]
pub(crate) struct Assign {
    /// The node: its ID, a unique prefix of its ID, or its name in `trellis status`.
    node: String,
    /// The zone of the node. Nodes in one zone can fail together.
    #[arg(long, value_parser = crate::terminal::zone::parse)]
    zone: Option<String>,
    /// The storage capacity of the node, such as 500GB, 2TB or 1.5TiB.
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    capacity: Option<u64>,
    /// Make the node a gateway, which serves clients but stores no data.
    #[arg(long, conflicts_with = "capacity")]
    gateway: bool,
    /// Make the node the witness of two storage sites, so that the cluster survives the failure of either.
    ///
    /// A witness votes, and stores metadata and small objects. It holds other data only while a storage node is
    /// unavailable, and needs no --capacity. `--witness=false --capacity SIZE` makes it a storage node.
    #[arg(long, value_name = "BOOL", conflicts_with = "gateway")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    witness: Option<bool>,
    /// A label for the node. Can be repeated, and replaces the existing tags.
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Stage the removal of a node. If it is running, it is used until its data has been migrated.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  trellis layout remove 0123abcd

The change is staged on the queried node, and takes effect with `trellis layout apply`.
Keep a removed node running until `trellis status` shows that it has handed over all its data.")]
pub(crate) struct Remove {
    /// The node: its ID, a unique prefix of its ID, or its name in `trellis status`.
    node: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Stage a change of the replication factor, the erasure code or the zone redundancy, or set up automatic re-replication.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis layout config --replication-factor 5
  trellis layout config --erasure-code 2+1
  trellis layout config --zone-redundancy maximum
  trellis layout config --heal-after 24h

--heal-after applies to the whole cluster at once. Other changes are staged on the queried node, and take effect with
`trellis layout apply`.")]
pub(crate) struct Config {
    /// The number of replicas of each object.
    ///
    /// Until you choose one, layouts approach 3 as storage nodes are added. Lowering it to the number of remaining nodes,
    /// or in a forced layout, is temporary.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    replication_factor: Option<u8>,
    /// The erasure code of coded buckets: 2+1, 2+2, 3+2, 4+2 or `none`.
    ///
    /// With k+m, coded data survives the loss of m nodes, and the replication factor becomes k+m. `trellis bucket
    /// redundancy` selects the buckets. `none` returns them to full copies, and keeps the replication factor.
    #[arg(long, value_name = "K+M|none")]
    erasure_code: Option<CodeChoice>,
    /// Accept a next layout whose erasure code or witness does not protect against the loss of a zone.
    #[arg(long)]
    allow_zone_loss: bool,
    /// The minimum number of zones that hold each object, or `maximum` for as many as possible.
    #[arg(long, value_name = "K|maximum")]
    zone_redundancy: Option<Redundancy>,
    /// How the next layout treats nodes that have been offline for a long time: migrate their data to other nodes
    /// (`leave-out`, the default), or wait for them (`keep`).
    #[arg(long = "away", value_name = "keep|leave-out", value_parser = parse_offline_policy)]
    offline: Option<OfflinePolicy>,
    /// Automatically re-replicate the data of a node that has been offline for this time, such as 24h, and readmit the
    /// node once it has been back for this time. The default is `off`.
    #[arg(long, value_name = "DURATION|off", value_parser = parse_duration_or_off)]
    #[arg(conflicts_with_all = ["replication_factor", "erasure_code", "allow_zone_loss", "zone_redundancy", "offline"])]
    heal_after: Option<DurationOrOff>,
    #[command(flatten)]
    admin: AdminArgs,
}

fn parse_offline_policy(text: &str) -> Result<OfflinePolicy, &'static str> {
    match text {
        "keep" => Ok(OfflinePolicy::Keep),
        "leave-out" => Ok(OfflinePolicy::LeaveOut),
        _ => Err("expected keep or leave-out"),
    }
}

/// Show the effects of the staged changes: placement, usable capacity, and the amount of data to migrate.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis layout preview")]
pub(crate) struct Preview {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Apply the staged changes as the next layout.
///
/// Even without staged changes, this raises the replication factor towards the desired one, leaves out nodes that have
/// been offline for a long time, and restores the roles of such nodes once they are back.
/// `trellis layout preview` shows the result first.
///
/// Data is migrated in the background while clients keep working. If another layout is committed concurrently, the
/// changes remain staged, so that you can preview and apply them again.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis layout apply --wait                       wait until the migration has finished
  trellis layout apply --version 4 --hash 1a2b3c4d  apply only the previewed layout")]
pub(crate) struct Apply {
    /// Apply only if the layout gets this version, as shown by the preview.
    #[arg(long, value_name = "N")]
    version: Option<u64>,
    /// Apply only if the layout's hash has this prefix, as shown by the preview. The hash changes if nodes go
    /// offline or come back.
    #[arg(long)]
    hash: Option<String>,
    /// Wait until the migration has finished, and show its progress. Interrupting the command does not stop the
    /// migration.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Discard the staged changes. An applied layout cannot be undone, only superseded by another one.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis layout revert")]
pub(crate) struct Revert {
    #[command(flatten)]
    admin: AdminArgs,
}

impl Assign {
    pub(super) fn run(self) -> CliResult {
        let role = match (self.capacity, self.gateway) {
            (Some(capacity_bytes), _) => Some(Role::Storage { capacity_bytes }),
            (None, true) => Some(Role::Gateway),
            (None, false) => (self.witness == Some(true)).then_some(Role::Storage { capacity_bytes: 0 }),
        };
        let change = Change::Assign {
            node: self.node,
            zone: self.zone,
            role,
            tags: Some(self.tags).filter(|tags| !tags.is_empty()),
        };
        self.admin.with_node(async |mut node| {
            let change = with_ids(&mut node, change).await?;
            let mut requests = vec![ChangeRequest::Replicas(change.clone())];
            if let (Change::Assign { node: id, .. }, Some(is_witness)) = (change, self.witness) {
                requests.push(ChangeRequest::Shares(ShareChanges::witness(id, is_witness)));
            }
            stage_requests(&self.admin, &mut node, &requests).await
        })
    }
}

impl Remove {
    pub(super) fn run(self) -> CliResult {
        stage(&self.admin, Change::Remove { node: self.node })
    }
}

impl Config {
    pub(super) fn run(self) -> CliResult {
        if let Some(period) = self.heal_after {
            return healing::set_period(&self.admin, period);
        }
        let shares = ShareChanges {
            erasure_code: self.erasure_code,
            allow_zone_loss: self.allow_zone_loss,
            ..ShareChanges::default()
        };
        let mut requests = Vec::from_iter((!shares.is_empty()).then_some(ChangeRequest::Shares(shares)));
        let has_other_settings =
            self.replication_factor.is_some() || self.zone_redundancy.is_some() || self.offline.is_some();
        if has_other_settings || requests.is_empty() {
            requests.push(ChangeRequest::Replicas(Change::Config {
                replication_factor: self.replication_factor,
                zone_redundancy: self.zone_redundancy,
                offline: self.offline,
            }));
        }
        self.admin.with_node(async |mut node| stage_requests(&self.admin, &mut node, &requests).await)
    }
}

/// Replaces the node names in a change with IDs.
async fn with_ids(node: &mut Client, change: Change) -> Result<Change, ClientError> {
    Ok(match change {
        Change::Assign { node: name, zone, role, tags } => {
            Change::Assign { node: id_of(node, name).await?, zone, role, tags }
        }
        Change::Remove { node: name } => Change::Remove { node: id_of(node, name).await? },
        Change::Replace { old, new } => Change::Replace { old: id_of(node, old).await?, new: id_of(node, new).await? },
        config @ Change::Config { .. } => config,
    })
}

/// Stages a change, and prints all staged changes.
pub(crate) fn stage(admin: &AdminArgs, change: Change) -> CliResult {
    admin.with_node(async |mut node| {
        let change = with_ids(&mut node, change).await?;
        let leaving = match &change {
            Change::Remove { node: old } | Change::Replace { old, .. } => Some(old.clone()),
            Change::Assign { .. } | Change::Config { .. } => None,
        };
        stage_requests(admin, &mut node, &[ChangeRequest::Replicas(change)]).await?;
        if let Some(old) = leaving {
            warn_of_stopping_backups(&mut node, &old).await;
        }
        Ok(())
    })
}

async fn stage_requests(admin: &AdminArgs, node: &mut Client, requests: &[ChangeRequest]) -> CliResult {
    let mut staged = StagedReport::default();
    for request in requests {
        staged = node.call(routes::StageLayout, request).await?;
    }
    admin.print(&staged, |staged| {
        if *staged == StagedReport::default() {
            return show::staged(staged);
        }
        let next_command = format!("trellis layout preview{}", admin.options());
        format!("{}\nNothing has changed yet. Next: {next_command}", show::staged(staged))
    })?;
    disks::warn(node, &disks::staged_capacities(&staged)).await;
    Ok(())
}

impl Preview {
    pub(super) fn run(self) -> CliResult {
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let preview = node.send(routes::PreviewLayout).await?;
            admin.print(&preview, |preview| show::preview(preview, &admin.options()))?;
            disks::warn(&mut node, &disks::previewed_capacities(&preview.nodes)).await;
            Ok(())
        })
    }
}

impl Apply {
    pub(super) fn run(self) -> CliResult {
        let Apply { version, hash, wait, admin } = self;
        admin.with_node(async |mut node| {
            // If there is no preview, applying fails with a more specific message.
            let preview = node.send(routes::PreviewLayout).await.ok();
            let applied = node.call(routes::ApplyLayout, &layout::Apply { version, hash }).await?;
            if let Some(preview) = preview.filter(|preview| preview.version == applied.version) {
                print_effects(&admin, &preview);
                // The end of the migration is no evidence that the owners have intact copies, or that events were delivered.
                if preview.nodes.iter().any(|node| node.role.is_none()) {
                    note(format!(
                        "keep a removed node running until `trellis status{}` shows that it has handed over all its data",
                        admin.options()
                    ));
                }
            }
            if wait {
                let output = WaitOutput {
                    applied,
                    offline: wait_for_migration(&mut node, applied.version).await?,
                };
                admin.print(
                    &output,
                    |WaitOutput {
                         applied,
                         offline: unreachable,
                     }| {
                        let outcome = if unreachable.is_empty() {
                            "the migration has finished."
                        } else {
                            "all reachable nodes have copied their partitions."
                        };
                        format!("layout {} was applied, and {outcome}", applied.version)
                    },
                )?;
                return match output.offline.as_slice() {
                    [] => Ok(()),
                    unreachable => Err(MigrationBlocked(waiting_for(unreachable, &admin.options())).into()),
                };
            }
            admin.print(&applied, |applied| {
                let migration = match applied.moves {
                    0 => "No node gets a new partition.".to_owned(),
                    moves => format!("Migrating: {}.", show::format_migration_size(moves, &applied.copies)),
                };
                let next_command = format!("trellis layout history{}", admin.options());
                format!(
                    "layout {} was applied. {migration} `{next_command}` shows the progress.",
                    applied.version
                )
            })
        })
    }
}

/// Repeats the most important parts of a preview, for commands that do not show it.
pub(crate) fn print_effects(admin: &AdminArgs, preview: &layout::Preview) {
    if admin.is_json() {
        preview.coding.notes.iter().for_each(note);
    } else {
        let text = [tolerance(&preview.tolerance), coding_notes(&preview.coding), replicas_warning(preview)].concat();
        print_line(text.trim_start());
    }
    if !preview.disk_space.low.is_empty() {
        note(disks::free_space_warnings(&preview.disk_space).trim());
    }
}

/// The migration cannot finish until unreachable nodes return.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct MigrationBlocked(String);

/// The output of `apply --wait`.
#[derive(Serialize)]
struct WaitOutput {
    #[serde(flatten)]
    applied: Applied,
    /// The unreachable nodes that still have to sync.
    #[serde(rename = "away")]
    offline: Vec<RoleReport>,
}

/// Waits until every reachable node has synced this layout or a newer one. Returns the unreachable nodes that have not.
async fn wait_for_migration(node: &mut Client, version: u64) -> Result<Vec<RoleReport>, ClientError> {
    let mut progress = Progress::new();
    loop {
        let layout = node.send(routes::GetLayout).await?;
        if layout.version >= version
            && let Some(unreachable) = layout.only_waits_for()
        {
            return Ok(unreachable);
        }
        let workers = || layout.moving.iter().filter_map(|migration| migration.work.as_ref());
        progress.show(&Step {
            // The report counts the rows and the blocks of a partition replica separately, so its figures are halved.
            done: layout.shares_synced as u64 / 2,
            total: layout.shares as u64 / 2,
            unit: "partition replicas",
            copied: workers().map(|work| work.done).sum(),
            bytes_per_s: workers().map(|work| work.bytes_per_s).sum(),
            seconds_left: workers().filter_map(|work| work.seconds_left).max(),
        });
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl Revert {
    pub(super) fn run(self) -> CliResult {
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let discarded = node.send(routes::RevertLayout).await?;
            admin.print(&discarded, |discarded| {
                if discarded == &StagedReport::default() {
                    "nothing was staged".to_owned()
                } else {
                    format!("Discarded:\n{}", show::changes(discarded).trim_end())
                }
            })
        })
    }
}
