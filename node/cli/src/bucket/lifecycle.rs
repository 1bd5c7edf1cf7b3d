//! `trellis bucket confirm-lifecycle`.

use clap::Args;
use serde_json::json;
use trellis_admin::{ConfirmLifecycle, routes};

use super::path_segment;
use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::confirm::confirmed;
use crate::terminal::output::note;

/// Review and resume the lifecycle rules that a forced layout has paused.
///
/// A forced layout can restore a rule that had been removed, so a bucket's rules stay paused until they are confirmed or written
/// again. The command prints the rules, and asks for confirmation. To change or remove them, use an S3 client or the console.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis bucket confirm-lifecycle logs")]
pub(crate) struct Confirm {
    /// The bucket.
    name: String,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Confirm {
    pub(super) fn run(self) -> CliResult {
        self.admin.with_node(async |mut node| {
            let name = path_segment(&self.name)?;
            let stored = node.send(routes::GetDocuments { bucket: name }).await?;
            let Some(lifecycle) = stored.documents.lifecycle.filter(|_| stored.lifecycle_paused) else {
                let unchanged = json!({ "bucket": name, "resumed": false });
                return (self.admin).print(&unchanged, |_| format!("bucket {name} has no paused lifecycle rules"));
            };
            note(format!("The paused rules of bucket {name}:\n{}", format_rules(&lifecycle)));
            if !self.yes && !confirmed("Resume these rules? They can permanently delete objects.")? {
                return Err("the rules stay paused; to resume them without a prompt, add --yes".into());
            }
            node.call(routes::ResumeLifecycle { bucket: name }, &ConfirmLifecycle { lifecycle }).await?;
            let resumed = json!({ "bucket": name, "resumed": true });
            (self.admin).print(&resumed, |_| format!("resumed the lifecycle rules of bucket {name}"))
        })
    }
}

/// Formats a lifecycle configuration with one line for each rule, and escapes its control characters.
fn format_rules(document: &str) -> String {
    let escape = |character: char| {
        if character.is_control() { character.escape_default().to_string() } else { character.to_string() }
    };
    let rules = document.split("<Rule>").skip(1);
    let rules = rules.filter_map(|rule| Some(rule.split_once("</Rule>")?.0));
    let lines = rules.map(|rule| format!("  {}", rule.chars().map(escape).collect::<String>()));
    lines.collect::<Vec<_>>().join("\n")
}
