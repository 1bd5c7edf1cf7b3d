//! Formats the edits of a plan as the lines of a diff.

use std::fmt;

use trellis_admin::NewRight;
use trellis_admin::layout::{Change, Role};
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::bucket::EVERYONE;
use trellis_s3api::settings::consistency::ContentAddressing;
use trellis_store::RightChange;

use super::plan::Edit;
use super::versioning::VersioningEdit;
use crate::bucket::consistency::summary;
use crate::bucket::create::content_addressing;
use crate::bucket::quota::format_quota;
use crate::bucket::versioning::retention;
use crate::layout::share_changes;

/// One line of the diff: `+` adds, `~` changes and `-` removes.
impl fmt::Display for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let yes_or_no = |flag: bool| if flag { "yes" } else { "no" };
        match self {
            Edit::CreateKey(new) => write!(f, "+ key {}", new.name),
            Edit::ImportKey(id, _, new) => write!(f, "+ key {}, ID {id}", new.name),
            Edit::ImportSecret(id, _) => write!(f, "~ key {id}, new secret"),
            Edit::ChangeKey(id, permissions) => {
                write!(f, "~ key {id}")?;
                if let Some(creates) = permissions.creates_buckets {
                    write!(f, ", creates buckets: {}", yes_or_no(creates))?;
                }
                permissions.operator.map_or(Ok(()), |operator| write!(f, ", operator: {}", yes_or_no(operator)))
            }
            Edit::Federation(edit) => write!(f, "{edit}"),
            Edit::SaveSecret(id, _) => write!(f, "~ key {id}, generated secret"),
            Edit::Key(edit) => write!(f, "{edit}"),
            Edit::BlockPublicAccess(bucket, block) => {
                let settings = match *block {
                    PublicAccessBlock::ALL => "yes".to_owned(),
                    PublicAccessBlock::NONE => "no".to_owned(),
                    _ => format!("only {}", block.names().join(", ")),
                };
                write!(f, "~ bucket {bucket}: blocks public access: {settings}")
            }
            Edit::Policy(edit) => write!(f, "{edit}"),
            Edit::CreateBucket(new) => {
                write!(f, "+ bucket {}, owned by {}", new.name, new.owner)?;
                let allow_delete = new.allow_delete;
                let addressing = new.content_addressed.then_some(ContentAddressing { allow_delete });
                addressing.map_or(Ok(()), |addressing| write!(f, ", {}", content_addressing(addressing)))
            }
            Edit::ChangePermission(bucket, NewRight { key, change }) => {
                let grantee = if key == EVERYONE { "everyone" } else { key };
                match change {
                    RightChange::AllowRead => write!(f, "+ bucket {bucket}: {grantee} can read"),
                    RightChange::AllowWrite => write!(f, "+ bucket {bucket}: {grantee} can read and write"),
                    RightChange::Own => write!(f, "~ bucket {bucket}: {grantee} becomes the owner"),
                    RightChange::DenyWrite => write!(f, "- bucket {bucket}: {grantee} can only read"),
                    RightChange::DenyAll => write!(f, "- bucket {bucket}: {grantee} loses access"),
                }
            }
            Edit::SetQuota(bucket, quota) => write!(f, "~ bucket {bucket}: quota {}", format_quota(quota)),
            Edit::SetConsistency(bucket, modes) => write!(f, "~ bucket {bucket}: read mode {}", summary(modes)),
            Edit::AddAlias(bucket, new) => write!(f, "+ bucket {bucket}: alias {}", new.alias),
            Edit::SetDocuments(bucket, documents) => {
                let changes = documents.present().into_iter().map(|(kind, text)| {
                    let verb = if text.is_empty() { "remove" } else { "set" };
                    format!("{verb} {}", kind.setting().name())
                });
                write!(f, "~ bucket {bucket}: {}", changes.collect::<Vec<_>>().join(", "))
            }
            Edit::Versioning(bucket, edit) => match *edit {
                VersioningEdit::Status(status) => write!(f, "~ bucket {bucket}: versioning {status}"),
                VersioningEdit::EnableLock(lock) => {
                    write!(f, "+ bucket {bucket}: Object Lock and versioning (permanent), {}", retention(lock))
                }
                VersioningEdit::Retention(lock) => write!(f, "~ bucket {bucket}: {}", retention(lock)),
            },
            Edit::Stage(Change::Assign { node, zone, role, tags }) => {
                write!(f, "~ node {node:.16}")?;
                zone.iter().try_for_each(|zone| write!(f, ", zone {zone}"))?;
                match role {
                    Some(Role::Storage { capacity_bytes: capacity_bytes @ 1.. }) => {
                        write!(f, ", capacity {}", trellis_env::size::format_bytes(*capacity_bytes))?;
                    }
                    Some(Role::Gateway) => write!(f, ", gateway")?,
                    Some(Role::Storage { .. } | Role::Absent { .. }) | None => {}
                }
                tags.iter().try_for_each(|tags| write!(f, ", tags {}", tags.join(" ")))
            }
            Edit::Stage(Change::Config { replication_factor, zone_redundancy, .. }) => {
                write!(f, "~ layout")?;
                let factor = replication_factor.iter();
                factor.clone().try_for_each(|factor| write!(f, ", {factor} replicas"))?;
                zone_redundancy.iter().try_for_each(|zones| write!(f, ", zone redundancy {zones}"))
            }
            Edit::SetRedundancy(bucket, redundancy) => write!(f, "~ bucket {bucket}: redundancy {redundancy}"),
            Edit::StageShares(changes) => write!(f, "~ layout, {}", share_changes(changes).join(", ")),
            Edit::Stage(Change::Remove { node }) => write!(f, "- node {node:.16}"),
            Edit::Stage(Change::Replace { old, new }) => write!(f, "~ node {new:.16} in place of {old:.16}"),
        }
    }
}
