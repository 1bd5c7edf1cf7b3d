//! Directs the commands that a message suggests to the cluster of `--admin-url`.
//!
//! A node does not know how it was reached. Without the options, the command in its message would act on a local node,
//! which can have a bucket or a key of the same name.

use clap::CommandFactory;

use crate::Cli;

/// Appends `options` to each command in backticks that accepts them, unless the text says on which node to run it.
pub(super) fn with_options(text: &str, options: &str) -> String {
    let cli = Cli::command();
    let mut spans: Vec<String> = text.split('`').map(str::to_owned).collect();
    for index in (1..spans.len() - 1).step_by(2) {
        if needs_options(&cli, &spans[index]) && !spans[index + 1].starts_with(" on ") {
            spans[index] += options;
        }
    }
    spans.join("`")
}

fn needs_options(cli: &clap::Command, code: &str) -> bool {
    let Some(arguments) = code.strip_prefix("trellis ") else {
        return false;
    };
    let mut command = cli;
    let mut words = arguments.split(' ');
    while let Some(subcommand) = words.next().and_then(|word| command.find_subcommand(word)) {
        command = subcommand;
    }
    let selects_node = arguments.split(' ').any(|word| ["--admin-url", "--data", "--config"].contains(&word));
    !selects_node && command.get_arguments().any(|argument| argument.get_id() == "admin_token_file")
}

#[cfg(test)]
mod tests {
    use super::with_options;

    #[test]
    fn only_commands_that_would_reach_a_local_node_get_the_options() {
        assert_eq!(
            with_options("run `trellis bucket delete status --purge`, or see `trellis status`", " --admin-url U"),
            "run `trellis bucket delete status --purge --admin-url U`, or see `trellis status --admin-url U`"
        );
        for text in [
            "",
            "the scope `all`, and an open `trellis status",
            "run `trellis token create` on a node",
            "run `trellis server` or `trellis backup create`",
            "see `trellis status --admin-url U` or `trellis status --data /var/lib/trellis`",
        ] {
            assert_eq!(with_options(text, " --admin-url U"), text);
        }
    }
}
