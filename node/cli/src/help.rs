//! The list of commands in `trellis --help`, grouped by task. Clap itself prints subcommands only as one list.

use clap::Command;

/// The heading and the commands of each group, in the order of the help text.
///
/// Each heading ends in "commands", which is how scripts that read the help text recognise a group.
const GROUPS: &[(&str, &[&str])] = &[
    ("Everyday commands", &["status", "bucket", "key", "find", "backup"]),
    (
        "Setup commands",
        &["dev", "up", "invite", "join", "server", "config", "notify"],
    ),
    (
        "Cluster maintenance commands",
        &["node", "layout", "repair", "bandwidth", "worker", "webhook", "salvage"],
    ),
    (
        "Access and security commands",
        &[
            "policy",
            "group",
            "role",
            "provider",
            "token",
            "encryption-key",
            "cluster-secret",
        ],
    ),
    (
        "Migration and automation commands",
        &["mirror", "import", "export", "apply", "wait", "discover"],
    ),
    ("Shell commands", &["completions", "man"]),
];

/// Replaces the list of subcommands in the help text of `cli` with [`GROUPS`].
pub(super) fn with_groups(cli: Command) -> Command {
    let (header, literal) = (*cli.get_styles().get_header(), *cli.get_styles().get_literal());
    let names = cli.get_subcommands().map(Command::get_name);
    let width = names.map(str::len).max().unwrap_or_default();
    let mut lines = vec!["{about-with-newline}\n{usage-heading} {usage}".to_owned()];
    for (heading, names) in GROUPS {
        lines.push(format!("\n{header}{heading}:{header:#}"));
        for command in names.iter().filter_map(|name| cli.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            lines.push(format!("  {literal}{:width$}{literal:#}  {about}", command.get_name()));
        }
    }
    lines.push(format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}"));
    cli.help_template(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let cli = Cli::command();
        let mut commands: Vec<&str> = cli.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }

    #[test]
    fn help_starts_with_everyday_commands_and_describes_every_command() {
        let help = with_groups(Cli::command()).render_help().to_string();
        assert!(help.contains("<COMMAND>\n\nEveryday commands:\n  status  "), "{help}");
        for command in Cli::command().get_subcommands() {
            let (name, about) = (command.get_name(), command.get_about().unwrap().to_string());
            let describes = |line: &str| line.starts_with(&format!("  {name} ")) && line.ends_with(&about);
            assert!(help.lines().any(describes), "{name} is missing from\n{help}");
        }
    }
}
