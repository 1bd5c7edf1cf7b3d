//! Follows the recipes of the manual's access pages, as they are written, each with a user who must be denied.

#![expect(clippy::print_stdout, reason = "the output describes a failure")]

mod keys;
mod sign_in;

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::process::Command;

use super::Node;
use super::client::{Caller, Response};

/// The heading of a section, and the test of its recipe.
type Check = (&'static str, fn(&mut Recipe));

/// The language and the content of each code block in a section.
type Blocks = Vec<(String, String)>;

/// A section of a page, and the node on which all sections of that page run.
struct Recipe {
    node: Node,
    keys: BTreeMap<String, Caller>,
    blocks: Blocks,
    /// The commands of the section that have not been run or taken yet.
    commands: VecDeque<String>,
    has_denied: bool,
}

/// Runs the checks in order. Each section with commands or a policy needs one, unless it is `unrelated` to access.
fn check_page(page: &str, checks: &[Check], unrelated: &[&str]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page);
    let mut sections = sections(&std::fs::read_to_string(path).unwrap());
    let mut recipe = Recipe {
        node: Node::start(),
        keys: BTreeMap::new(),
        blocks: Vec::new(),
        commands: VecDeque::new(),
        has_denied: false,
    };
    for (heading, check) in checks {
        println!("{page}: {heading}");
        recipe.blocks = sections.remove(*heading).expect("the page has no such section");
        (recipe.commands, recipe.has_denied) = (commands(&recipe.blocks), false);
        check(&mut recipe);
        assert!(recipe.commands.is_empty(), "not run: {:?}", recipe.commands);
        assert!(recipe.has_denied, "no user was denied");
    }
    for (heading, blocks) in sections {
        let is_recipe = blocks.iter().any(|(language, _)| language == "sh" || language == "json");
        assert!(!is_recipe || unrelated.contains(&heading.as_str()), "{page}: {heading:?} has no test");
    }
}

/// The code blocks by heading. Those before the first heading have the empty one.
fn sections(page: &str) -> BTreeMap<String, Blocks> {
    let mut sections: BTreeMap<String, Blocks> = BTreeMap::new();
    let mut lines = page.lines().map(str::trim);
    let mut heading = "";
    while let Some(line) = lines.next() {
        if line.starts_with("##") {
            heading = line.trim_start_matches(['#', ' ']);
        }
        let blocks = sections.entry(heading.to_owned()).or_default();
        if let Some(language) = line.strip_prefix("```") {
            let content: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
            blocks.push((language.to_owned(), content.join("\n")));
        }
    }
    sections
}

/// The shell commands, without comments and `sudo`. A command continues after a backslash, and within single quotes.
fn commands(blocks: &Blocks) -> VecDeque<String> {
    let scripts = blocks.iter().filter(|(language, _)| language == "sh");
    let mut commands = VecDeque::new();
    let mut command = String::new();
    for line in scripts.flat_map(|(_, script)| script.lines()).filter(|line| !line.starts_with('#')) {
        let line = line.split(" #").next().unwrap().trim();
        let line = line.strip_prefix("sudo ").unwrap_or(line);
        command += line.trim_end_matches('\\');
        if !line.ends_with('\\') && !command.is_empty() && command.matches('\'').count().is_multiple_of(2) {
            commands.push_back(std::mem::take(&mut command));
        }
    }
    commands
}

impl Recipe {
    fn block(&self, language: &str, index: usize) -> String {
        let mut blocks = self.blocks.iter().filter(|(other, _)| other == language);
        blocks.nth(index).expect("the section has no such block").1.clone()
    }

    /// Writes a file into the directory in which the commands run.
    fn save(&self, name: &str, content: &str) {
        self.node.input_file(name, content);
    }

    /// Replaces a text in the remaining commands.
    fn replace(&mut self, from: &str, to: &str) {
        for command in &mut self.commands {
            *command = command.replace(from, to);
        }
    }

    /// Removes the next command without running it. Tests send the requests of other programs themselves.
    fn take(&mut self, start: &str) -> String {
        let command = self.commands.pop_front().expect("the section has no more commands");
        assert!(command.starts_with(start), "{command}");
        command
    }

    /// Runs the next commands, which must succeed, and returns their output.
    fn run(&mut self, count: usize) -> String {
        (0..count).map(|_| self.run_with_code(0)).collect()
    }

    fn run_all(&mut self) -> String {
        self.run(self.commands.len())
    }

    fn run_with_code(&mut self, code: i32) -> String {
        let command = self.take("trellis ");
        let script = format!("trellis() {{ \"$0\" \"$@\" --data \"$PWD\"; }}; {command}");
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &script, env!("CARGO_BIN_EXE_trellis")]);
        let output = shell.env_clear().current_dir(self.node.home.path()).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{command}: {output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        let field = |name: &str| Some(text.lines().find_map(|line| line.strip_prefix(name))?.trim().to_owned());
        if let (Some(id), Some(secret)) = (field("access key "), field("secret ")) {
            let name = command.split(' ').nth(3).unwrap();
            self.keys.insert(name.to_owned(), Caller::Key { id, secret });
        }
        text
    }

    /// Creates a key that the page takes for granted.
    fn create_key(&mut self, name: &str) -> Caller {
        self.keys.insert(name.to_owned(), self.node.key(name));
        self.key(name)
    }

    fn key(&self, name: &str) -> Caller {
        self.keys[name].clone()
    }

    /// Asserts that only the first of two users may send an S3 request.
    #[track_caller]
    fn separates(&mut self, allowed: &Caller, denied: &Caller, request: &str) {
        let [denied, allowed] = [denied, allowed].map(|caller| self.node.s3.send(caller, request, ""));
        self.compare(&allowed, &denied);
    }

    #[track_caller]
    fn compare(&mut self, allowed: &Response, denied: &Response) {
        assert!(allowed.status < 300, "{}", allowed.body);
        assert_eq!(denied.status, 403, "{}", denied.body);
        self.has_denied = true;
    }
}
