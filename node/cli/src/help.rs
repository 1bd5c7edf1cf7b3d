//! The layout of the help: commands are grouped by task, and examples are not wrapped.

use clap::Command;

use crate::terminal::wrap;

/// The heading and the commands of each group, in the order of the help text.
///
/// Each heading ends in "commands", which is how scripts that read the help text recognise a group.
const GROUPS: &[(&str, &[&str])] = &[
    ("Everyday commands", &["status", "bucket", "key", "find", "backup"]),
    ("Setup commands", &["dev", "up", "invite", "join", "server", "config", "notify"]),
    ("Cluster maintenance commands", &["node", "layout", "repair", "bandwidth", "worker", "webhook", "salvage"]),
    (
        "Access and security commands",
        &["policy", "group", "role", "provider", "token", "encryption-key", "cluster-secret"],
    ),
    ("Migration and automation commands", &["mirror", "import", "export", "apply", "wait", "discover"]),
    ("Shell commands", &["completions", "man"]),
];

/// The start of every help.
const USAGE: &str = "{about-with-newline}\n{usage-heading} {usage}";

/// Lays out the help of `cli` and its subcommands. It is wrapped if there is a number of `columns`.
pub(super) fn arrange(cli: Command, columns: Option<usize>) -> Command {
    let columns = columns.unwrap_or(usize::MAX);
    let body = groups(&cli, columns);
    with_body(cli, &body).term_width(columns)
}

/// Sets the part of the help between the usage and the examples. Clap would wrap the examples, but does not wrap a template.
fn with_body(command: Command, body: &str) -> Command {
    let examples = command.get_after_help().map(|text| format!("\n\n{text}"));
    command
        .help_template(format!("{USAGE}\n{body}{}", examples.unwrap_or_default()))
        .mut_subcommands(|subcommand| with_body(subcommand, "\n{all-args}"))
}

/// The template for the [`GROUPS`] and the options. Clap itself prints subcommands only as one list.
fn groups(cli: &Command, columns: usize) -> String {
    let header = *cli.get_styles().get_header();
    let literal = *cli.get_styles().get_literal();
    let names = cli.get_subcommands().map(Command::get_name);
    let width = names.map(str::len).max().unwrap_or_default();
    let indent = " ".repeat(width + 4);
    let mut lines = Vec::new();
    for (heading, names) in GROUPS {
        lines.push(format!("\n{header}{heading}:{header:#}"));
        for command in names.iter().filter_map(|name| cli.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let name = format!("  {literal}{:width$}{literal:#}  ", command.get_name());
            let options = wrap::options(columns).initial_indent(&name).subsequent_indent(&indent);
            lines.push(textwrap::fill(&about, options));
        }
    }
    lines.push(format!("\n{header}Options:{header:#}\n{{options}}"));
    lines.join("\n")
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
        let help = arrange(Cli::command(), None).render_help().to_string();
        assert!(help.contains("<COMMAND>\n\nEveryday commands:\n  status  "), "{help}");
        for command in Cli::command().get_subcommands() {
            let name = command.get_name();
            let about = command.get_about().unwrap().to_string();
            let describes = |line: &str| line.starts_with(&format!("  {name} ")) && line.ends_with(&about);
            assert!(help.lines().any(describes), "{name} is missing from\n{help}");
        }
    }

    #[test]
    fn descriptions_are_wrapped_but_examples_are_not() {
        fn check(command: &mut Command) {
            let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            let help = command.render_long_help().to_string();
            let (descriptions, _) =
                help.rsplit_once(&examples).unwrap_or_else(|| panic!("{examples}\nis not in\n{help}"));
            for line in descriptions.lines().filter(|line| line.starts_with("    ") && line.chars().count() > 80) {
                assert!(!line.trim().contains(' '), "{line:?} is too long in\n{help}");
            }
            let subcommands = command.get_subcommands_mut();
            subcommands.filter(|subcommand| subcommand.get_name() != "help").for_each(check);
        }
        check(&mut arrange(Cli::command(), Some(80)));
    }
}
