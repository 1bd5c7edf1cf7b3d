//! `trellis bucket delete`.

use clap::Args;
use serde_json::json;
use trellis_admin::{Client, PurgeRequest, not_purgeable_message, routes};

use super::path_segment;
use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::confirm::confirmed;
use crate::terminal::output::{counted, note};

/// Delete an empty bucket.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bucket delete photos
  trellis bucket delete blobs --purge   delete a content-addressed bucket and all its objects")]
pub(crate) struct Delete {
    /// The name of the bucket.
    name: String,
    /// Also delete all objects. Only for a content-addressed bucket that does not allow deletion, which clients cannot empty.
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
        let bucket = node.send(routes::GetBucket { bucket: name }).await?.summary;
        if bucket.content_addressing.is_none_or(|addressing| addressing.allow_delete) {
            return Err(not_purgeable_message(name).into());
        }
        if !self.yes {
            note(format!("This permanently deletes bucket {} and all its objects.", bucket.name));
            if !confirmed("Continue?")? {
                return Err("the purge was not confirmed; to run it without a prompt, add --yes".into());
            }
        }
        let mut request = PurgeRequest { id: bucket.id, cursor: None };
        let mut objects = 0;
        loop {
            let page = node.call(routes::PurgeBucket { bucket: name }, &request).await.map_err(|error| {
                let progress = match objects {
                    0 => String::new(),
                    _ => format!(" after deleting at least {}", counted(objects, "object", "objects")),
                };
                format!(
                    "the purge stopped{progress}: {error}\nTo continue, run: trellis bucket delete {name} --purge{}",
                    self.admin.options()
                )
            })?;
            objects += page.objects;
            request.cursor = page.cursor;
            if request.cursor.is_none() {
                break;
            }
        }
        self.admin.print(&json!({ "deleted": name, "objects": objects }), |_| {
            format!("deleted bucket {name} and {}", counted(objects, "object", "objects"))
        })
    }
}
