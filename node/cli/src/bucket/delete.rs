//! `trellis bucket delete`.

use clap::Args;
use serde_json::json;
use trellis_admin::{Client, PurgeRequest, check_purge, routes};

use super::{owner, path_segment, usage};
use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::confirm::confirmed;
use crate::terminal::output::{counted, note};
use crate::terminal::progress::Progress;

/// Delete an empty bucket or, with --purge, a bucket and its objects.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bucket delete photos
  trellis bucket delete photos --purge   permanently delete all its objects too")]
pub(crate) struct Delete {
    /// The name of the bucket.
    name: String,
    /// Permanently delete all objects, versions and delete markers too. The bucket must not have Object Lock or K2V items, and
    /// NAME must not be an alias.
    #[arg(long)]
    purge: bool,
    /// Do not ask for confirmation.
    #[arg(long, requires = "purge")]
    yes: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Delete {
    pub(super) fn run(self) -> CliResult {
        self.admin.with_node(async |mut node| {
            let name = path_segment(&self.name)?;
            if self.purge {
                return self.purge(&mut node, name).await;
            }
            node.send(routes::DeleteBucket { bucket: name }).await?;
            let deleted = json!({ "deleted": name });
            self.admin.print(&deleted, |_| format!("deleted bucket {name}"))
        })
    }

    async fn purge(&self, node: &mut Client, name: &str) -> CliResult {
        let report = node.send(routes::GetBucket { bucket: name }).await?;
        let bucket = report.summary;
        check_purge(name, &bucket.name, report.versioning.object_lock.is_some())?;
        if !self.yes {
            note(format!(
                "This permanently deletes bucket {name} of {}, with all its objects ({}; {}).",
                owner(&bucket),
                usage::objects(&bucket, report.counts),
                usage::size(&bucket)
            ));
            if !confirmed("Continue?")? {
                return Err("the purge was not confirmed; to run it without a prompt, add --yes".into());
            }
        }
        let mut request = PurgeRequest { id: bucket.id, cursor: None };
        let mut objects = 0;
        let mut progress = Progress::new();
        loop {
            let page = node.call(routes::PurgeBucket { bucket: name }, &request).await.map_err(|error| {
                let deleted = match objects {
                    0 => String::new(),
                    _ => format!(" after deleting at least {}", counted(objects, "object", "objects")),
                };
                format!(
                    "the purge stopped{deleted}: {error}\nTo continue, run: trellis bucket delete {name} --purge{}",
                    self.admin.options()
                )
            })?;
            objects += page.objects;
            request.cursor = page.cursor;
            if request.cursor.is_none() {
                break;
            }
            progress.show_text(&format!("deleted {}", counted(objects, "object", "objects")));
        }
        drop(progress);
        self.admin.print(&json!({ "deleted": name, "objects": objects }), |_| {
            format!("deleted bucket {name} and {}", counted(objects, "object", "objects"))
        })
    }
}
