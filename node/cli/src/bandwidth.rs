//! `trellis bandwidth`.

use clap::{Args, Subcommand};
use trellis_admin::{BandwidthChange, BandwidthReport, NodeBandwidth, routes};
use trellis_cluster::bandwidth::limit::{BandwidthLimit, BandwidthLimits, BandwidthPeriod};
use trellis_env::units;

use super::CliResult;
use super::terminal::admin::AdminArgs;
use super::terminal::output::{bit_rate, bytes, short_id, table};

const UNLIMITED: &str = "unlimited";

/// Limit the background traffic between zones, and show the throughput of links.
#[derive(Debug, Subcommand)]
pub(super) enum Bandwidth {
    Show(Show),
    Set(Set),
    Clear(Clear),
}

/// Show the limits on background traffic, and the throughput of the links between nodes during the last 20 seconds.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bandwidth show --data /var/lib/trellis
  trellis bandwidth show --json | jq .limits")]
pub(super) struct Show {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Limit the data that a zone sends to other zones for repairs, migrations and shard moves.
///
/// The limit applies within seconds, is stored in the cluster, and replaces the previous limit and its schedule. The
/// storage nodes of a zone get equal shares of it. Client requests and traffic within a zone are never limited.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bandwidth set 5Mbit/s                 limit every zone
  trellis bandwidth set 250kB/s --zone home     limit one zone
  trellis bandwidth set unlimited --zone home --during 07:00-23:00=2Mbit/s --utc-offset +01:00")]
pub(super) struct Set {
    /// The limit, such as 2Mbit/s or 250kB/s, or `unlimited`. With --during, it applies at all other times.
    #[arg(value_parser = parse_rate)]
    rate: Rate,
    /// The zone. Without it, the limit applies to each zone that has no individual limit.
    #[arg(long)]
    zone: Option<String>,
    /// A daily period with another limit, such as 07:00-23:00=2Mbit/s. It can span midnight, and can be repeated.
    #[arg(long, value_name = "FROM-TO=RATE", value_parser = parse_period, requires = "utc_offset")]
    during: Vec<BandwidthPeriod>,
    /// The offset from UTC of the times in --during, as `date +%:z` prints it. It does not follow daylight saving time.
    #[arg(long, value_name = "+HH:MM", allow_hyphen_values = true, requires = "during")]
    utc_offset: Option<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Remove a limit that was set with `trellis bandwidth set`.
///
/// A zone without an individual limit has the default limit. Without either, `bandwidth.background_bytes_per_s` in the
/// configuration of each node applies.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis bandwidth clear                 remove the default limit
  trellis bandwidth clear --zone home     remove the limit of one zone")]
pub(super) struct Clear {
    /// The zone. Without it, the default limit is removed.
    #[arg(long)]
    zone: Option<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

/// A limit in bytes per second; `None` means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Rate(Option<u64>);

impl Bandwidth {
    pub(super) fn run(self) -> CliResult {
        match self {
            Bandwidth::Show(Show { admin }) => admin.with_node(async |mut node| {
                let report = node.send(routes::GetBandwidth).await?;
                admin.print(&report, report_text)
            }),
            Bandwidth::Set(set) => {
                let limit =
                    BandwidthLimit { bytes_per_s: set.rate.0, schedule: set.during, utc_offset: set.utc_offset };
                limit.check()?;
                change(&set.admin, set.zone, Some(limit))
            }
            Bandwidth::Clear(Clear { zone, admin }) => change(&admin, zone, None),
        }
    }
}

fn change(admin: &AdminArgs, zone: Option<String>, limit: Option<BandwidthLimit>) -> CliResult {
    let change = BandwidthChange { zone, limit };
    admin.with_node(async |mut node| {
        let limits = node.call(routes::ChangeBandwidth, &change).await?;
        admin.print(&limits, limits_text)
    })
}

/// Parses a rate in bits or bytes per second. `Mb` is rejected, because it is used for both.
fn parse_rate(text: &str) -> Result<Rate, String> {
    if text == UNLIMITED {
        return Ok(Rate(None));
    }
    let bytes_per_s = units::parse_rate(text).map_err(|error| format!("{error}, or `{UNLIMITED}`"))?;
    Ok(Rate(Some(bytes_per_s)))
}

fn parse_period(text: &str) -> Result<BandwidthPeriod, String> {
    let error = || "expected a period and its limit, such as 07:00-23:00=2Mbit/s".to_owned();
    let (times, limit) = text.split_once('=').ok_or_else(error)?;
    let (from, to) = times.split_once('-').ok_or_else(error)?;
    Ok(BandwidthPeriod { from: from.to_owned(), to: to.to_owned(), bytes_per_s: parse_rate(limit)?.0 })
}

fn rate_text(bytes_per_s: Option<u64>) -> String {
    bytes_per_s.map_or_else(|| UNLIMITED.to_owned(), bit_rate)
}

fn limit_text(limit: &BandwidthLimit) -> String {
    let offset = limit.utc_offset.as_deref().unwrap_or_default();
    let period = |period: &BandwidthPeriod| {
        let rate = rate_text(period.bytes_per_s);
        format!("{rate} from {} to {} UTC{offset}, ", period.from, period.to)
    };
    let periods: String = limit.schedule.iter().map(period).collect();
    let otherwise = if periods.is_empty() { "" } else { "otherwise " };
    format!("{periods}{otherwise}{}", rate_text(limit.bytes_per_s))
}

fn limits_text(limits: &BandwidthLimits) -> String {
    let unset = || "not set; the configuration of each node applies".to_owned();
    let default = ["(default)".to_owned(), limits.default.as_ref().map_or_else(unset, limit_text)];
    let zones = limits.zones.iter().map(|(zone, limit)| [zone.clone(), limit_text(limit)]);
    table(["ZONE", "LIMIT ON BACKGROUND TRAFFIC"], zones.chain([default]))
}

fn report_text(report: &BandwidthReport) -> String {
    let name = |id: &str| {
        let node = report.nodes.iter().find(|node| node.id == id && !node.name.is_empty());
        node.map_or(short_id(id), |node| &node.name).to_owned()
    };
    let rows = |node: &NodeBandwidth| {
        let from = name(&node.id);
        let limit = rate_text(node.background_limit_bytes_per_s);
        let Some(links) = &node.links else {
            return vec![[from.as_str(), "-", "not reported", "-", "-"].map(str::to_owned)];
        };
        let rows = links.iter().map(|link| {
            let rate = link.throughput.sent_bytes_per_s;
            let total = link.throughput.sent_bytes;
            [from.clone(), name(&link.id), bit_rate(rate), bytes(total), limit.clone()]
        });
        rows.collect()
    };
    let header = ["FROM", "TO", "THROUGHPUT", "SINCE START", "SENDER'S LIMIT NOW"];
    let links = table(header, report.nodes.iter().flat_map(rows));
    format!("{}\n\n{links}", limits_text(&report.limits))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_in_bits_or_bytes_and_need_an_unambiguous_unit() {
        for text in ["2Mbit/s", "2Mbit", "2Mbps", "2000kbit/s", "250kB/s", "0.25MB", "250000B/s"] {
            assert_eq!(parse_rate(text), Ok(Rate(Some(250_000))), "{text}");
        }
        assert_eq!(parse_rate("unlimited"), Ok(Rate(None)));
        for text in ["", "2", "25000000", "2Mb/s", "0Mbit/s", "-1kB/s", "fast"] {
            assert!(parse_rate(text).unwrap_err().contains("2Mbit/s"), "{text}");
        }
    }
}
