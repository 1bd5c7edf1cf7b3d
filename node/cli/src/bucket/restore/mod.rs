//! `trellis bucket restore`.

mod summary;
mod time;

use std::path::Path;

use clap::Args;
use serde::Serialize;
use trellis_admin::{Client, ClientError, routes};
use trellis_env::Env;
use trellis_store::{RestoreExpiry, RestoreRequest};

use self::summary::Summary;
use self::time::{RestoreTime, timestamp};
use super::path_segment;
use crate::CliResult;
use crate::running::Signals;
use crate::terminal::admin::AdminArgs;
use crate::terminal::confirm::confirmed;
use crate::terminal::output::{Exit, counted, format_duration, note, print, print_line, quoted};
use crate::terminal::progress::{Progress, Step};

/// The exit code that shells use for a command that Ctrl-C ended.
const INTERRUPTED: u8 = 130;

/// Restore the objects of a versioned bucket, or of a prefix, to an earlier time.
///
/// The command previews the changes and asks for confirmation. It then copies the version that each key had at that time to a
/// new current version, and hides objects that did not exist then behind delete markers. It neither reads nor copies block data,
/// and removes no version, so another restore can undo it. To resume an interrupted restore, run it again with the timestamp that it
/// printed.
///
/// A permanently deleted version cannot be restored. Its key gets the next older version or, if there is none, is hidden. A key with
/// only later versions, one of them written without versioning, is skipped, because its earlier state is unknown.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bucket restore photos/2025/ --to 2h
  trellis bucket restore photos --to 2026-01-31T09:00:00+01:00 --keep-newer --dry-run

Exit codes:
  0    all objects were examined, and without --dry-run all changes were made
  1    some keys failed, the restore was not confirmed, or another error occurred
  2    invalid command line
  130  the restore was interrupted")]
pub(crate) struct Restore {
    /// The bucket, optionally followed by a slash and a key prefix.
    #[arg(value_name = "BUCKET[/PREFIX]")]
    target: String,
    /// The time to restore to: a duration ago, such as `90m`, `2h` or `3d`, or an RFC 3339 timestamp with an offset, such as
    /// `2026-01-31T09:00:00Z`. A whole second is rejected if objects were written during it; the error lists
    /// their exact times.
    #[arg(long, value_name = "TIME", value_parser = RestoreTime::parse)]
    to: RestoreTime,
    /// Keep objects that did not exist at that time, instead of hiding them.
    #[arg(long)]
    keep_newer: bool,
    /// Show the changes without making them.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// A restore whose arguments have been resolved.
struct Job<'a> {
    options: &'a Restore,
    bucket: &'a str,
    prefix: &'a str,
    to_ms: u64,
}

/// One of the two passes of a restore over all keys: the preview, and then the writes.
#[derive(Debug, Clone, Copy)]
enum Pass {
    Preview,
    /// The pass that makes the changes, with the number of changes that the preview found.
    Write(u64),
}

/// The output of `--json`.
#[derive(Serialize)]
struct Output<'a> {
    bucket: &'a str,
    prefix: &'a str,
    to: String,
    to_ms: u64,
    dry_run: bool,
    #[serde(flatten)]
    summary: &'a Summary,
}

impl Restore {
    pub(super) fn run(self) -> CliResult {
        let target = self.target.strip_prefix("s3://").unwrap_or(&self.target);
        let (bucket, prefix) = target.split_once('/').unwrap_or((target, ""));
        self.admin.with_node(async |mut node| {
            let now_ms = Env::real().clock.wall_us() / 1000;
            let job = Job { options: &self, bucket: path_segment(bucket)?, prefix, to_ms: self.to.resolve(now_ms)? };
            job.run(&mut node, now_ms).await
        })
    }
}

impl Job<'_> {
    async fn run(&self, node: &mut Client, now_ms: u64) -> CliResult {
        let mut preview = Summary::default();
        self.pass(node, Pass::Preview, &mut preview).await?;
        if let Some(message) = preview.totals.ambiguity() {
            return Err(format!("{message}. Nothing was changed").into());
        }
        self.show_preview(&preview, now_ms);
        self.warn_of_expiry(preview.totals.expiring.iter());
        let changes = preview.totals.changes();
        if self.options.dry_run || changes + preview.failed == 0 {
            self.print_json(&preview)?;
            if changes > 0 {
                note(format!("\nNothing was changed. To restore, run:\n  {}", self.command()));
            }
            return self.check_failures(&preview, "examined");
        }
        let prompt = format!("\nChange {}?", counted(changes, "object", "objects"));
        if !self.options.yes && !confirmed(&prompt)? {
            let command = self.command();
            return Err(format!("the restore was not confirmed; to run it without a prompt:\n  {command} --yes").into());
        }
        self.write(node, &preview).await
    }

    async fn write(&self, node: &mut Client, preview: &Summary) -> CliResult {
        let changes = preview.totals.changes();
        let mut signals = Signals::listen()?;
        let mut summary = Summary::default();
        let result = signals.run_until_signal(self.pass(node, Pass::Write(changes), &mut summary)).await;
        self.print_json(&summary)?;
        let is_new =
            |expiry: &&RestoreExpiry| preview.totals.expiring.iter().all(|previewed| previewed.rule != expiry.rule);
        self.warn_of_expiry(summary.totals.expiring.iter().filter(is_new));
        let next_step = format!(
            "after at least {} of {changes} changes; to continue, run:\n  {}",
            summary.totals.changes(),
            self.command()
        );
        match result {
            None => {
                note(format!("The restore was interrupted {next_step}"));
                Err(Exit(INTERRUPTED).into())
            }
            Some(Err(error)) => Err(format!("{error}\nThe restore stopped {next_step}").into()),
            Some(Ok(())) => {
                self.show(&format!("\n{}", summary.result()));
                self.check_failures(&summary, "restored")
            }
        }
    }

    /// Requests every page and adds it to `summary`, which stays valid if the pass is cancelled.
    async fn pass(&self, node: &mut Client, pass: Pass, summary: &mut Summary) -> Result<(), ClientError> {
        let mut request = RestoreRequest {
            prefix: self.prefix.to_owned(),
            to_ms: self.to_ms,
            dry_run: matches!(pass, Pass::Preview),
            keep_newer: self.options.keep_newer,
            cursor: None,
        };
        let mut progress = Progress::new();
        loop {
            let page = node.call(routes::RestoreBucket { bucket: self.bucket }, &request).await?;
            for failure in &page.failures {
                progress.clear();
                note(format!("failed: {:?}: {}", failure.key, failure.message));
            }
            request.cursor.clone_from(&page.cursor);
            summary.add(page);
            if request.cursor.is_none() {
                return Ok(());
            }
            let (done, total, unit) = match pass {
                Pass::Preview => (summary.examined(), 0, "objects examined"),
                Pass::Write(changes) => (summary.totals.changes() + summary.failed, changes, "changes"),
            };
            progress.show(&Step { done, total, unit, ..Step::default() });
        }
    }

    fn show_preview(&self, preview: &Summary, now_ms: u64) {
        let scope = match self.prefix {
            "" => format!("bucket {}", self.bucket),
            prefix => format!("prefix {prefix:?} in bucket {}", self.bucket),
        };
        let to = timestamp(self.to_ms);
        let age = format_duration((now_ms - self.to_ms) / 1000);
        self.show(&format!("Restore of {scope} to {to} ({age} ago):\n"));
        let totals = &preview.totals;
        if preview.examined() == 0 {
            return self.show(
                "There is nothing to restore: no object exists there now, and no version from that time remains. \
                 Permanently deleted versions need a backup.",
            );
        }
        self.show(&preview.preview());
        if totals.changes() + preview.failed == 0 {
            self.show("\nThere is nothing to restore from the versions that remain.");
        } else if totals.hide.objects == preview.examined() {
            self.show(
                "\nWarning: no object has a version from that time, so all objects would be hidden. Check the time.",
            );
        }
    }

    /// Warns about lifecycle rules that will expire restored objects: the client that caused the damage may also have
    /// added such a rule. The rule's ID is escaped because clients choose it.
    fn warn_of_expiry<'e>(&self, rules: impl Iterator<Item = &'e RestoreExpiry>) {
        let warning = |expiry: &RestoreExpiry| {
            let objects = counted(expiry.objects, "object", "objects");
            let first = timestamp(expiry.first_ms);
            let rule = &expiry.rule;
            format!(
                "\nWarning: the lifecycle rule {rule:?} will expire {objects} after the restore, starting at {first}."
            )
        };
        let warnings: String = rules.map(warning).collect();
        if !warnings.is_empty() {
            note(format!(
                "{warnings}\nA restore does not roll back lifecycle rules. Review them in the console, or with:\n  aws s3api \
                 get-bucket-lifecycle-configuration --bucket {}",
                self.bucket
            ));
        }
    }

    /// Prints human-readable text. With `--json`, standard output is reserved for the result.
    fn show(&self, text: &str) {
        if self.options.admin.is_json() { note(text) } else { print_line(text) }
    }

    fn print_json(&self, summary: &Summary) -> CliResult {
        if !self.options.admin.is_json() {
            return Ok(());
        }
        let output = Output {
            bucket: self.bucket,
            prefix: self.prefix,
            to: timestamp(self.to_ms),
            to_ms: self.to_ms,
            dry_run: self.options.dry_run,
            summary,
        };
        print(true, &output, String::new)
    }

    fn check_failures(&self, summary: &Summary, verb: &str) -> CliResult {
        if summary.failed == 0 {
            return Ok(());
        }
        let keys = counted(summary.failed, "key", "keys");
        let command = self.command();
        Err(format!("{keys} could not be {verb}; resolve the causes above, then run:\n  {command}").into())
    }

    /// The command for the same restore, with an absolute time.
    fn command(&self) -> String {
        let options = self.options;
        format!(
            "trellis bucket restore {} --to {}{}{}",
            quoted(Path::new(&options.target)),
            timestamp(self.to_ms),
            if options.keep_newer { " --keep-newer" } else { "" },
            options.admin.options()
        )
    }
}
