//! `trellis bucket redundancy`.

use clap::Args;
use serde_json::json;
use trellis_admin::{BucketRedundancy, BucketReport, NewRedundancy, routes};

use super::path_segment;
use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::confirm::confirmed;
use crate::terminal::output::note;

/// Show or change whether a bucket is stored as full copies or erasure-coded.
///
/// A coded bucket uses less space, but survives fewer failures. It needs a layout with an erasure code (`trellis layout
/// config --erasure-code`). The command shows the effects of a change, and asks for confirmation. The bucket stays
/// available while its data is converted in the background.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bucket redundancy backups
  trellis bucket redundancy backups coded
  trellis bucket redundancy backups copies --yes")]
pub(crate) struct Redundancy {
    /// The name of the bucket.
    name: String,
    /// The new setting.
    redundancy: Option<BucketRedundancy>,
    /// Do not ask for confirmation.
    #[arg(long, requires = "redundancy")]
    yes: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Redundancy {
    pub(super) fn run(self) -> CliResult {
        let name = &self.name;
        let admin = &self.admin;
        admin.with_node(async |mut node| {
            let bucket = path_segment(name)?;
            let Some(redundancy) = self.redundancy else {
                let bucket = node.send(routes::GetBucket { bucket }).await?;
                let setting = json!({ "redundancy": bucket.redundancy, "erasure_code": bucket.erasure_code });
                return admin.print(&setting, |_| format!("{name} is set to {}", summary(&bucket)));
            };
            let request = NewRedundancy::from(redundancy);
            let preview = node.call(routes::PreviewRedundancy { bucket }, &request).await?;
            preview.effects.iter().for_each(note);
            if !preview.effects.is_empty() && !self.yes && !confirmed("Continue?")? {
                return Err("the change was not confirmed; to apply it without a prompt, add --yes".into());
            }
            let change = node.call(routes::SetRedundancy { bucket }, &request).await?;
            admin.print(&change, |change| {
                if change.effects.is_empty() {
                    format!("the redundancy of {name} is `{redundancy}`")
                } else {
                    format!(
                        "the redundancy of {name} is now `{redundancy}`; `trellis status{}` shows the conversion",
                        admin.options()
                    )
                }
            })
        })
    }
}

/// The setting of the bucket. Its data may not have been converted yet.
pub(super) fn summary(bucket: &BucketReport) -> String {
    match (bucket.redundancy, &bucket.erasure_code) {
        (BucketRedundancy::Copies, None) => "full copies".to_owned(),
        (BucketRedundancy::Copies, Some(_)) => "full copies; `trellis status` shows any pending conversion".to_owned(),
        (BucketRedundancy::Coded, Some(code)) => {
            format!("erasure code {code}; `trellis status` shows any pending conversion")
        }
        (BucketRedundancy::Coded, None) => "full copies, until the layout has an erasure code".to_owned(),
    }
}
