//! `trellis mirror`, and the options, progress display and report that `trellis backup` shares with it.

use std::convert::Infallible;
use std::error::Error;
use std::path::PathBuf;
use std::pin::pin;

use clap::error::ErrorKind;
use clap::{Args, value_parser};
use trellis_cluster::Amount;
use trellis_env::{Env, units};
use trellis_mirror::{CustomerKey, Finding, Location, Loss, Options, Phase, Profile, Report};

use super::CliResult;
use super::backup::RecordArgs;
use super::running::Signals;
use super::terminal::output::{Exit, bytes, counted, exit_with, format_duration, note, print};
use super::terminal::progress::{POLL_INTERVAL, Progress, Step};

/// The exit code for a run without failures in which a loss was not accepted.
const UNACCEPTED_LOSS: u8 = 3;
/// The number of examples of each loss that the text report shows.
const EXAMPLES: usize = 3;
/// The number of failures that the text report shows.
const FAILURES: usize = 30;

pub(super) type Failure = Box<dyn Error + Send + Sync>;

/// Copy one bucket or all buckets from one S3 store to another.
///
/// The command copies objects with their versions, delete markers, metadata, tags, ACLs, locks and encryption, as well as
/// K2V items and bucket settings. It reports whatever it cannot preserve. It copies only changes, so you can interrupt it
/// and run it again. Without --delete, it deletes nothing.
///
/// Each store is a profile in ~/.aws/config and ~/.aws/credentials, with its `endpoint_url` and optionally a
/// `k2v_endpoint_url`. Trellis keeps modification times if the destination's key is an operator.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis mirror minio trellis --dry-run
  trellis mirror minio/photos trellis --verify
  trellis mirror trellis offsite --backup --rate-limit 10Mbit/s --accept-loss modification-times

Exit codes:
  0  the mirror is complete for the buckets that the source lists, apart from accepted losses;
     in a dry run, no obstacle was found
  1  something failed, or the run was interrupted
  2  invalid command line
  3  nothing failed, but a loss was not accepted")]
pub(super) struct Mirror {
    /// The profile of the source, optionally followed by a slash and a bucket.
    #[arg(value_name = "SOURCE", value_parser = Location::parse)]
    source: Location,
    /// The profile of the destination, optionally followed by a slash and another name for the bucket.
    #[arg(value_name = "DESTINATION", value_parser = Location::parse)]
    destination: Location,
    /// Report what would be copied, and change nothing.
    #[arg(long, conflicts_with = "record")]
    dry_run: bool,
    /// Read every version from both stores, and compare the content.
    ///
    /// With --dry-run, anything that a run would copy, change or delete is a failure.
    #[arg(long)]
    verify: bool,
    /// Treat the destination as a backup: store the source's policy, ACLs and rules without applying them.
    ///
    /// A mirror from the backup without this option restores them. Implies --overwrite.
    #[arg(long)]
    backup: bool,
    /// Resolve conflicts in favour of the source: also replace, or with --delete remove, what is not an earlier copy.
    #[arg(long)]
    overwrite: bool,
    /// Permanently delete earlier copies of the versions, items and settings that the source has lost.
    ///
    /// Anything else that only the destination has is a conflict, unless you add --overwrite.
    #[arg(long)]
    delete: bool,
    /// Mirror an empty source even if the destination is not empty.
    #[arg(long)]
    allow_empty_source: bool,
    /// Do not compare the metadata, tags, ACLs, locks and annotations of versions that the destination already has.
    #[arg(long)]
    quick: bool,
    /// A file with one BUCKET/KEY on each line, for keys that the source does not list.
    #[arg(long, value_name = "FILE")]
    extra_keys: Option<PathBuf>,
    #[command(flatten)]
    record: RecordArgs,
    #[command(flatten)]
    transfer: TransferArgs,
}

/// The options of all commands that copy objects.
#[derive(Debug, Args)]
pub(super) struct TransferArgs {
    /// Accept these losses, separated by commas. The report names each loss.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = Loss::parse)]
    accept_loss: Vec<Loss>,
    /// Limit the transfer rate, as in 10Mbit/s or 2MB/s.
    #[arg(long, value_name = "RATE", value_parser = units::parse_rate)]
    rate_limit: Option<u64>,
    /// The number of objects to copy concurrently.
    #[arg(long, value_name = "N", default_value_t = Options::CONCURRENCY, value_parser = value_parser!(u32).range(1..=256))]
    concurrency: u32,
    /// The number of retries after a temporary error. The delay doubles from a quarter of a second to a minute.
    #[arg(long, value_name = "N", default_value_t = Options::RETRIES)]
    retries: u32,
    /// A file with a key for SSE-C objects: 32 bytes, raw or in Base64 or hexadecimal. Can be repeated.
    #[arg(long, value_name = "FILE")]
    sse_c_key_file: Vec<PathBuf>,
    /// Do not show progress.
    #[arg(long, short)]
    quiet: bool,
    /// Print the report as JSON.
    #[arg(long)]
    pub(super) json: bool,
}

impl Mirror {
    pub(super) fn run(self) -> CliResult {
        if self.source.bucket.is_none() && self.destination.bucket.is_some() {
            let message =
                "all buckets cannot be copied into one; name a bucket of the source, or none of the destination\n";
            exit_with(clap::Error::raw(ErrorKind::ArgumentConflict, message));
        }
        let destination = match &self.destination.bucket {
            Some(bucket) => format!("{}/{bucket}", self.destination.profile),
            None => self.destination.profile.clone(),
        };
        let run = self.record.start(&self.source, destination);
        run.complete(&self.mirror()?)
    }

    /// Runs the mirror and prints its report. Succeeds only if the mirror is complete.
    fn mirror(&self) -> Result<Report, Failure> {
        let source = Profile::load(&self.source.profile)?;
        let destination = Profile::load(&self.destination.profile)?;
        let rename = |name: String| (name.clone(), self.destination.bucket.clone().unwrap_or(name));
        let buckets = self.source.bucket.clone().map(rename);
        let options = self.options()?;
        let report = block_on(async {
            let mirror = trellis_mirror::Mirror::new(Env::real(), [&source, &destination], buckets, options)?;
            self.transfer.supervise(mirror.run(), &|| mirror.progress(), &|| mirror.interrupt()).await
        })?;
        print(self.transfer.json, &report, || format_sections(&report, "mirror", &self.scope()))?;
        require_complete(report)
    }

    /// The clauses that limit the statement that the mirror is complete.
    fn scope(&self) -> String {
        let mut scope = String::new();
        if self.source.bucket.is_none() {
            scope += &format!(" for the buckets that the key of {} can list", self.source.profile);
        }
        if self.quick {
            scope += ", except that --quick has not compared the attributes of earlier copies";
        }
        scope
    }

    fn options(&self) -> Result<Options, Failure> {
        let mut options = Options {
            dry_run: self.dry_run,
            verify: self.verify,
            backup: self.backup,
            overwrite: self.overwrite,
            delete: self.delete,
            allow_empty_source: self.allow_empty_source,
            quick: self.quick,
            // A backup replaces every value, and so needs no ledger.
            ledger_directory: ledger_directory().filter(|_| !self.backup),
            ..self.transfer.options()?
        };
        if let Some(path) = &self.extra_keys {
            options.read_extra_keys(path)?;
        }
        Ok(options)
    }
}

impl TransferArgs {
    pub(super) fn options(&self) -> Result<Options, Failure> {
        let customer_keys = self.sse_c_key_file.iter().map(|path| CustomerKey::read(path));
        Ok(Options {
            accepted: self.accept_loss.iter().copied().collect(),
            bytes_per_s: self.rate_limit,
            concurrency: self.concurrency,
            retries: self.retries,
            customer_keys: customer_keys.collect::<Result<_, _>>()?,
            ..Options::default()
        })
    }

    /// Runs a transfer while showing its progress. A signal interrupts it, and a second one exits immediately.
    pub(super) async fn supervise<T>(
        &self,
        run: impl Future<Output = T>,
        progress: &dyn Fn() -> trellis_mirror::Progress,
        interrupt: &dyn Fn(),
    ) -> Result<T, Failure> {
        let mut signals = Signals::listen()?;
        let mut run = pin!(run);
        let with_progress = async {
            tokio::select! {
                report = &mut run => report,
                never = show_progress(progress), if !self.quiet => match never {},
            }
        };
        if let Some(report) = signals.run_until_signal(with_progress).await {
            return Ok(report);
        }
        note("Stopping; a second signal exits immediately.");
        interrupt();
        signals.run_until_signal(run).await.ok_or_else(|| Exit(1).into())
    }
}

pub(super) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let result = runtime.block_on(work);
    // A name lookup that hangs must not delay the exit.
    runtime.shutdown_background();
    result
}

/// Converts the report of an incomplete run to its exit code.
pub(super) fn require_complete(report: Report) -> Result<Report, Failure> {
    match (report.complete, report.failure_count) {
        (true, _) => Ok(report),
        (false, 0) => Err(Exit(UNACCEPTED_LOSS).into()),
        (false, _) => Err(Exit(1).into()),
    }
}

/// `$XDG_STATE_HOME/trellis/mirror`, with the default of the XDG Base Directory Specification.
pub(super) fn ledger_directory() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state = state.filter(|path| path.is_absolute());
    let state = state.or_else(|| Some(std::env::home_dir()?.join(".local/state")))?;
    Some(state.join("trellis/mirror"))
}

/// Shows the progress until it is dropped.
async fn show_progress(progress: &dyn Fn() -> trellis_mirror::Progress) -> Infallible {
    let mut display = Progress::new();
    let mut previous_bytes = 0;
    let mut bytes_per_s = 0;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let progress = progress();
        let recent = (progress.bytes - previous_bytes) as f64 / POLL_INTERVAL.as_secs_f64();
        (previous_bytes, bytes_per_s) = (progress.bytes, (3 * bytes_per_s + recent as u64) / 4);
        let unit = match progress.phase {
            Phase::Listing => "versions listed",
            Phase::Objects => "versions",
            Phase::Items => "K2V items",
            Phase::Check => "files checked",
        };
        let place = if progress.bucket.is_empty() { "" } else { " in " };
        display.show(&Step {
            done: progress.done,
            total: progress.total,
            unit: &format!("{unit}{place}{}", progress.bucket),
            copied: Amount { bytes: progress.bytes, ..Amount::default() },
            bytes_per_s,
            seconds_left: None,
        });
    }
}

pub(super) fn format_finding(finding: &Finding) -> String {
    match (finding.bucket.as_str(), &finding.key) {
        ("", _) => format!("  {}", finding.detail),
        (bucket, None) => format!("  {bucket}: {}", finding.detail),
        (bucket, Some(key)) => format!("  {bucket}/{}: {}", key.escape_debug(), finding.detail),
    }
}

/// Formats the first findings, and the number of the others.
fn format_findings<'a>(findings: impl Iterator<Item = &'a Finding>, count: u64, limit: usize) -> String {
    let mut lines: Vec<String> = findings.take(limit).map(format_finding).collect();
    if count > lines.len() as u64 {
        lines.push(format!("  and {} more; --json lists up to 100", count - lines.len() as u64));
    }
    lines.join("\n")
}

/// `run` is the noun for the command, such as "mirror".
pub(super) fn format_report(report: &Report, run: &str) -> String {
    format_sections(report, run, "")
}

/// `scope` follows the words "is complete".
fn format_sections(report: &Report, run: &str, scope: &str) -> String {
    let counts = &report.counts;
    let [copied, updated, deleted] =
        if report.dry_run { ["to copy", "to update", "to delete"] } else { ["copied", "updated", "deleted"] };
    let versions = counted(counts.versions, "version", "versions");
    let mut summary = vec![format!("{versions} {copied} ({})", bytes(counts.bytes))];
    for (count, singular, plural, state) in [
        (counts.delete_markers, "delete marker", "delete markers", copied),
        (counts.items, "K2V item", "K2V items", copied),
        (counts.settings, "setting", "settings", copied),
        (counts.updated, "version", "versions", updated),
        (counts.unchanged, "version", "versions", "unchanged"),
        (counts.verified, "version", "versions", "verified"),
        (counts.deleted, "version or item", "versions and items", deleted),
        (counts.extra, "version or item", "versions and items", "only in the destination"),
    ] {
        summary.extend((count > 0).then(|| format!("{} {state}", counted(count, singular, plural))));
    }
    let buckets = counted(counts.buckets, "bucket", "buckets");
    let duration = format_duration(report.duration_ms / 1000);
    let mut sections = Vec::new();
    if !report.buckets.is_empty() || report.complete {
        sections.push(format!("{buckets} in {duration}: {}.", summary.join(", ")));
    }
    if !report.notes.is_empty() {
        let notes: Vec<String> = report.notes.iter().map(|note| format!("Note: {note}")).collect();
        sections.push(notes.join("\n"));
    }
    for loss in &report.losses {
        let (state, limit) = if loss.accepted { ("Accepted loss", 1) } else { ("Loss", EXAMPLES) };
        let examples = format_findings(loss.examples.iter(), loss.count, limit);
        sections.push(format!("{state} {}: {}\n{examples}", loss.name, loss.description));
    }
    if report.failure_count > 0 {
        // The failure of a bucket or of the run usually explains the others.
        let (general, specific): (Vec<&Finding>, Vec<&Finding>) =
            report.failures.iter().partition(|failure| failure.key.is_none());
        let failures = format_findings(general.into_iter().chain(specific), report.failure_count, FAILURES);
        sections.push(format!("Failed:\n{failures}"));
    }
    let unaccepted: Vec<&str> =
        report.losses.iter().filter(|loss| !loss.accepted).map(|loss| loss.name.name()).collect();
    sections.push(match (report.complete, report.dry_run) {
        (true, true) => "This was a dry run, so nothing was changed.".to_owned(),
        (true, false) if report.losses.is_empty() => format!("The {run} is complete{scope}."),
        (true, false) => format!("Apart from the accepted losses, the {run} is complete{scope}."),
        (false, _) if report.failure_count > 0 => format!("The {run} is incomplete. Resolve the failures, and run it again."),
        (false, _) => format!(
            "The {run} is incomplete. Resolve the losses (docs/reference/mirror.md), or accept them with --accept-loss {}",
            unaccepted.join(",")
        ),
    });
    sections.join("\n\n")
}
