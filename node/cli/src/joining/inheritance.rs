//! Reports the settings that a joining node has inherited, and those in which it differs from the cluster.

use std::path::Path;

use trellis_config::Config;
use trellis_config::shared::{SharedSettings, differences};

use crate::CliResult;
use crate::terminal::output::Messages;

/// The warning for a cluster whose nodes sent no settings.
pub(super) const NOT_INHERITED: &str = "the cluster did not send its settings. \
    Copy encryption.default, the webhooks and the other keys in docs/operate/shared-settings.md from the configuration \
    of another node, and restart this node";

/// Compares the configuration in the file `config` and in the variables with the settings of the inviting node.
pub(super) fn report(cluster: Option<&SharedSettings>, config: &Path, messages: &mut Messages) -> CliResult {
    let Some(cluster) = cluster else {
        messages.warnings.push(NOT_INHERITED.to_owned());
        return Ok(());
    };
    let config = Config::load(config)?;
    let keys = cluster.custom_keys();
    if !keys.is_empty() {
        messages.results.push(format!("This node inherits the cluster's settings for {}.", keys.join(", ")));
    }
    let own = SharedSettings::of(&config).summary();
    let theirs = cluster.summary();
    for difference in differences(&[("the inviting node", &theirs), ("this node", &own)]) {
        messages.warnings.push(difference.describe(|node| (*node).to_owned()));
    }
    Ok(())
}
