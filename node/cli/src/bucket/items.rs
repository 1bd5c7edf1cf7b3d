//! `trellis bucket delete-items`.

use clap::Args;
use serde_json::json;
use trellis_admin::{DeleteItems, routes};

use super::path_segment;
use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::confirm::confirmed;
use crate::terminal::output::{counted, note};
use crate::terminal::progress::Progress;

/// Permanently delete all K2V items of a bucket. Its objects and settings are kept.
///
/// Items that clients write while the command runs can remain. If the command is interrupted, run it again.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis bucket delete-items notes")]
pub(crate) struct DeleteAll {
    /// The name of the bucket.
    name: String,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl DeleteAll {
    pub(super) fn run(self) -> CliResult {
        self.admin.with_node(async |mut node| {
            let name = path_segment(&self.name)?;
            let bucket = node.send(routes::GetBucket { bucket: name }).await?.summary;
            if !self.yes {
                note(format!("This permanently deletes all K2V items of bucket {}.", bucket.name));
                if !confirmed("Continue?")? {
                    return Err("the deletion was not confirmed; to run it without a prompt, add --yes".into());
                }
            }
            let mut request = DeleteItems {
                id: bucket.id,
                cursor: None,
            };
            let mut items = 0;
            let mut progress = Progress::new();
            let amount = |items: u64| counted(items, "K2V item", "K2V items");
            loop {
                let page = node.call(routes::DeleteBucketItems { bucket: name }, &request).await.map_err(|error| {
                    format!(
                        "the deletion stopped after at least {}: {error}\nTo continue, run: trellis bucket delete-items {name}{}",
                        amount(items),
                        self.admin.options()
                    )
                })?;
                items += page.items;
                request.cursor = page.cursor;
                if request.cursor.is_none() {
                    break;
                }
                progress.show_text(&format!("deleted {}", amount(items)));
            }
            drop(progress);
            self.admin.print(&json!({ "bucket": name, "items": items }), |_| {
                format!("deleted {} from bucket {name}", amount(items))
            })
        })
    }
}
