//! `trellis group`.

use clap::{Args, Subcommand};
use serde_json::json;
use trellis_admin::{AttachmentChange, GroupChange, GroupReport, routes};
use trellis_store::access::identity::check_name;

use super::key_policies::{change_attachments, key_labels};
use super::policy::list;
use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::{fields, table};

/// Manage groups of access keys that share policies.
#[derive(Debug, Subcommand)]
pub(crate) enum Group {
    Create(Create),
    List(List),
    Show(Show),
    Add(Add),
    Remove(Remove),
    Delete(Delete),
}

/// Create a group.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis group create staff --policy home --policy shared")]
pub(crate) struct Create {
    /// The name of the group.
    name: String,
    /// A policy to attach. Can be repeated.
    #[arg(long = "policy", value_name = "POLICY")]
    policies: Vec<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// List the groups, with their policies and members.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis group list")]
pub(crate) struct List {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Show the policies and the members of a group.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis group show staff")]
pub(crate) struct Show {
    /// The name of the group.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Add access keys or roles to a group.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis group add staff anna ben")]
pub(crate) struct Add {
    #[command(flatten)]
    members: Members,
}

/// Remove access keys or roles from a group.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis group remove staff ben")]
pub(crate) struct Remove {
    #[command(flatten)]
    members: Members,
}

#[derive(Debug, Args)]
struct Members {
    /// The name of the group.
    name: String,
    /// The IDs or names of the keys.
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Delete a group without members. Sessions that an identity provider maps to a missing group are denied everything.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis group delete staff")]
pub(crate) struct Delete {
    /// The name of the group.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Group {
    pub(crate) fn run(self) -> CliResult {
        match self {
            Group::Create(command) => command.run(),
            Group::List(command) => command.run(),
            Group::Show(command) => command.run(),
            Group::Add(command) => command.members.set(true),
            Group::Remove(command) => command.members.set(false),
            Group::Delete(Delete { name, admin }) => admin.with_node(async |mut node| {
                node.send(routes::DeleteGroup { group: group_name(&name)? }).await?;
                admin.print(&json!({ "deleted": name }), |_| format!("deleted group {name}"))
            }),
        }
    }
}

impl Create {
    fn run(self) -> CliResult {
        let Create { name, policies, admin } = self;
        let change = GroupChange { policies: Some(policies.into_iter().collect()), ..GroupChange::default() };
        admin.with_node(async |mut node| {
            let groups = node.send(routes::ListGroups).await?;
            if groups.iter().any(|group| group.name == name) {
                return Err(format!("the group {name} already exists; change it with `trellis policy attach`").into());
            }
            let group = node.call(routes::SetGroup { group: group_name(&name)? }, &change).await?;
            admin.print(&group, |_| format!("created group {name}"))
        })
    }
}

impl List {
    fn run(self) -> CliResult {
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let groups = node.send(routes::ListGroups).await?;
            let labels = key_labels(&mut node).await?;
            let row = |group: &GroupReport| [group.name.clone(), list(&group.policies), list(&labels(&group.keys))];
            admin.print(&groups, |groups| match groups.as_slice() {
                [] => "There are no groups. Create one with `trellis group create NAME`.".to_owned(),
                groups => table(["GROUP", "POLICIES", "KEYS"], groups.iter().map(row)),
            })
        })
    }
}

impl Show {
    fn run(self) -> CliResult {
        let Show { name, admin } = self;
        admin.with_node(async |mut node| {
            let group = node.send(routes::GetGroup { group: group_name(&name)? }).await?;
            let labels = key_labels(&mut node).await?;
            admin.print(&group, |group| {
                fields([
                    ("group", group.name.clone()),
                    ("policies", group.policies.join("\n")),
                    ("keys", labels(&group.keys).join("\n")),
                ])
            })
        })
    }
}

impl Members {
    fn set(self, is_member: bool) -> CliResult {
        let Members { name, keys, admin } = self;
        let mut change = AttachmentChange::default();
        if is_member {
            change.join.push(name.clone())
        } else {
            change.leave.push(name.clone())
        }
        admin.with_node(async |mut node| {
            // All names are resolved first, so that a misspelt one changes nothing.
            let route = routes::GetGroup { group: group_name(&name)? };
            node.send(route).await?;
            for key in &keys {
                node.send(routes::GetKey { key }).await?;
            }
            for key in &keys {
                change_attachments(&mut node, key, &change).await?;
            }
            let group = node.send(route).await?;
            let (verb, preposition) = if is_member { ("added", "to") } else { ("removed", "from") };
            admin.print(&group, |_| format!("{verb} {} {preposition} group {name}", keys.join(", ")))
        })
    }
}

/// Validates the name of a group.
pub(super) fn group_name(name: &str) -> Result<&str, String> {
    check_name("group", name).map_err(|error| error.to_string())?;
    Ok(name)
}
