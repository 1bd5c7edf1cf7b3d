//! The CLI reference in the manual is generated from the output of `--help`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

const UPDATE: &str = "UPDATE_DOCS=1 cargo test --workspace --test command_line cli_reference";
const NOTICE: &str = "<!-- Generated from the help texts by node/tests/command_line/cli_reference.rs. -->";

/// Options that most commands share. The index describes them once, as `trellis status` does.
const COMMON: [&str; 6] = [
    "--data <DIR>",
    "--config <FILE>",
    "--admin-url <URL>",
    "--admin-token-file <FILE>",
    "--admin-ca-file <FILE>",
    "--json",
];

/// A name and its description in one of the lists of a help text.
type Entry = (String, String);

/// The parsed output of `--help`.
#[derive(Default)]
struct Help {
    about: String,
    usage: String,
    commands: Vec<Entry>,
    /// The heading and the commands of each group. Only `trellis --help` has groups.
    groups: Vec<(String, Vec<Entry>)>,
    options: Vec<Entry>,
    /// Examples and anything else after the options.
    epilogue: String,
}

impl Help {
    fn of(command: &[&str]) -> Self {
        // Help texts show the values of environment variables.
        let mut binary = Command::new(env!("CARGO_BIN_EXE_trellis"));
        let output = binary.args(command).arg("--help").env_clear().output().unwrap();
        assert!(output.status.success(), "{command:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        let (about, rest) = text.split_once("\nUsage: ").unwrap();
        let (usage, rest) = rest.split_once("\n\n").unwrap();
        let mut help = Help { about: about.trim().to_owned(), usage: usage.to_owned(), ..Help::default() };
        let mut section = "";
        for line in rest.lines() {
            if !line.is_empty() && !line.starts_with(' ') {
                section = line;
                if line.ends_with(" commands:") && help.options.is_empty() {
                    help.groups.push((line.trim_end_matches(':').to_owned(), Vec::new()));
                }
            }
            match (section, help.groups.last_mut()) {
                ("Commands:", _) => read_entry(line, &mut help.commands),
                ("Arguments:" | "Options:", _) => read_entry(line, &mut help.options),
                (_, Some((_, commands))) if help.options.is_empty() => read_entry(line, commands),
                _ => help.epilogue += &format!("{}\n", line.trim_end()),
            }
        }
        help.commands.retain(|(name, _)| name != "help");
        help.options.retain(|(name, _)| name != "-h, --help");
        help
    }
}

/// Starts an entry, or continues the last one if the line is indented further than a name can be.
fn read_entry(line: &str, entries: &mut Vec<Entry>) {
    let text = line.trim();
    if text.is_empty() || !line.starts_with(' ') {
        return;
    }
    let (name, description) = text.split_once("  ").unwrap_or((text, ""));
    match entries.last_mut() {
        Some((_, last)) if line.starts_with("        ") => {
            let separator = if last.is_empty() { "" } else { "\n" };
            *last += &format!("{separator}{text}");
        }
        _ => entries.push((name.to_owned(), description.trim().to_owned())),
    }
}

/// Escapes the characters that Markdown would interpret as HTML, outside code spans.
fn escape(text: &str) -> String {
    let spans = text.split('`').enumerate();
    let escaped = spans.map(|(index, span)| match index % 2 {
        0 => span.replace('<', "&lt;"),
        _ => span.to_owned(),
    });
    escaped.collect::<Vec<_>>().join("`")
}

fn table(title: &str, rows: impl Iterator<Item = Entry>) -> String {
    let cell = |text: &str| escape(text).replace('|', "\\|").replace('\n', "<br>");
    let rows = rows.map(|(name, description)| format!("| {} | {} |\n", cell(&name), cell(&description)));
    match rows.collect::<String>() {
        rows if rows.is_empty() => rows,
        rows => format!("\n| {title} | Description |\n|---|---|\n{rows}"),
    }
}

fn option_table<'a>(options: impl IntoIterator<Item = &'a Entry>) -> String {
    let rows = options.into_iter().map(|(name, text)| (format!("`{name}`"), text.clone()));
    table("Argument or option", rows)
}

/// The description of a command, followed by those of its subcommands.
fn describe(command: &[&str], common: &[Entry]) -> String {
    let help = Help::of(command);
    let level = "#".repeat(command.len());
    let name = command.join(" ");
    let about = escape(&help.about);
    let mut text = format!("{level} trellis {name}\n\n{about}\n\n```text\n{}\n```\n", help.usage);
    let (shared, specific): (Vec<&Entry>, Vec<&Entry>) =
        help.options.iter().partition(|option| common.contains(option));
    text += &option_table(specific);
    if shared.len() == common.len() {
        text += "\n[Common options](../cli.md#common-options) apply.\n";
    } else if !shared.is_empty() {
        let names: Vec<String> = shared.iter().map(|(name, _)| format!("`{name}`")).collect();
        text += &format!("\n[Common options](../cli.md#common-options): {}\n", names.join(", "));
    }
    if !help.epilogue.is_empty() {
        text += &format!("\n```text\n{}```\n", help.epilogue);
    }
    for (subcommand, _) in &help.commands {
        text += &format!("\n{}", describe(&[command, &[subcommand]].concat(), common));
    }
    text
}

/// Every page, by its path in `docs/reference`.
fn pages() -> BTreeMap<String, String> {
    let mut common = Help::of(&["status"]).options;
    common.retain(|(name, _)| COMMON.contains(&name.as_str()));
    assert_eq!(common.len(), COMMON.len());
    let groups = Help::of(&[]).groups;
    let link = |(name, about): &Entry| (format!("[`trellis {name}`](cli/{name}.md)"), about.clone());
    let section = |(heading, commands): &(String, Vec<Entry>)| {
        ["\n## ", heading, "\n", &table("Command", commands.iter().map(link))].concat()
    };
    let index = format!(
        "# CLI reference\n\n{NOTICE}\n\n\
         `trellis COMMAND --help` and `man trellis-COMMAND` show the same information.\n{}\n\
         ## Common options\n\n\
         Commands that query or change the cluster connect to any of its nodes. Run them on the node, as root or as the\n\
         node's user, or [from another machine](admin-api.md#remote-administration).\n{}\n\
         ## Output and exit codes\n\n\
         Results go to standard output, and errors and logs to standard error. The exit code is 0 on success, 1 on\n\
         failure and 2 for an invalid command line. `trellis status` and `trellis wait` have\n\
         [additional codes](status-and-health.md#exit-codes), and `trellis apply --diff` exits with 2 if there are changes.\n\n\
         On a terminal, messages and help are wrapped at its width. Commands, URLs, keys and invitations stay on one line,\n\
         and JSON, TOML and output to a pipe or a file are never wrapped.\n",
        groups.iter().map(section).collect::<String>(),
        option_table(&common),
    );
    let page = |(name, _): &Entry| {
        let text = format!("{NOTICE}\n\n{}", describe(&[name], &common));
        (format!("cli/{name}.md"), text)
    };
    groups.iter().flat_map(|(_, commands)| commands).map(page).chain([("cli.md".to_owned(), index)]).collect()
}

#[test]
fn the_manual_matches_the_help_texts() {
    let reference = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference");
    let pages = pages();
    let is_update = std::env::var_os("UPDATE_DOCS").is_some();
    for (name, text) in &pages {
        if is_update {
            std::fs::write(reference.join(name), text).unwrap();
        }
        let on_disk = std::fs::read_to_string(reference.join(name)).unwrap_or_default();
        assert!(on_disk == *text, "docs/reference/{name} is out of date; run\n{UPDATE}");
    }
    for entry in std::fs::read_dir(reference.join("cli")).unwrap() {
        let name = format!("cli/{}", entry.unwrap().file_name().display());
        if !pages.contains_key(&name) {
            assert!(is_update, "docs/reference/{name} describes no command; run\n{UPDATE}");
            std::fs::remove_file(reference.join(name)).unwrap();
        }
    }
}
