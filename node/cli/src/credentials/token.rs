//! `trellis token`.

use clap::{Args, Subcommand};
use serde_json::json;
use trellis_admin::{NewToken, Scope, TokenSummary, routes};

use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::durations::{DAYS, count_or_duration};
use crate::terminal::output::{table, utc_time};

/// Manage bearer tokens for the admin API.
#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    Create(Create),
    List(List),
    Delete(Delete),
}

/// Create a token. It is shown only once.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis token create grafana --scope read --days 365
  trellis token create deploy --scope buckets --days 30")]
pub(crate) struct Create {
    /// The name of the token: letters, digits, `-` and `_`.
    name: String,
    /// The permissions of the token.
    #[arg(long, value_enum)]
    scope: Scope,
    /// Days until the token expires.
    #[arg(long, value_name = "N", default_value = "30", value_parser = |text: &str| count_or_duration(text, DAYS, 3650))]
    days: u64,
    #[command(flatten)]
    admin: AdminArgs,
}

/// List all tokens, including expired ones.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis token list")]
pub(crate) struct List {
    #[command(flatten)]
    admin: AdminArgs,
}

/// Delete a token. All nodes reject it immediately.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis token delete deploy")]
pub(crate) struct Delete {
    /// The name of the token.
    name: String,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Token {
    pub(crate) fn run(self) -> CliResult {
        match self {
            Token::Create(command) => command.run(),
            Token::List(command) => command.run(),
            Token::Delete(command) => command.run(),
        }
    }
}

impl Create {
    fn run(self) -> CliResult {
        let request = NewToken { name: self.name, scope: self.scope, valid_s: self.days * 86_400 };
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let token = node.call(routes::CreateToken, &request).await?;
            admin.print(&token, |token| {
                format!(
                    "{}\n\nSave the token now: it is not shown again. It expires on {}. Send it in this header:\n\
                     Authorization: Bearer TOKEN",
                    token.token,
                    utc_time(token.ends_ms)
                )
            })
        })
    }
}

impl List {
    fn run(self) -> CliResult {
        let admin = self.admin;
        admin.with_node(async |mut node| {
            let tokens = node.send(routes::ListTokens).await?;
            admin.print(&tokens, |tokens| match tokens.as_slice() {
                [] => "There are no tokens. Create one with `trellis token create NAME --scope read`.".to_owned(),
                tokens => {
                    let row = |token: &TokenSummary| {
                        let scope = clap::ValueEnum::to_possible_value(&token.scope);
                        let scope = scope.map(|scope| scope.get_name().to_owned()).unwrap_or_default();
                        let created = utc_time(token.created_ms);
                        let expiry = utc_time(token.ends_ms);
                        [token.name.clone(), scope, created, expiry]
                    };
                    table(["TOKEN", "SCOPE", "CREATED", "EXPIRES"], tokens.iter().map(row))
                }
            })
        })
    }
}

impl Delete {
    fn run(self) -> CliResult {
        let Delete { name, admin } = self;
        admin.with_node(async |mut node| {
            node.send(routes::DeleteToken { token: &name }).await?;
            admin.print(&json!({ "deleted": name }), |_| format!("deleted token {name}"))
        })
    }
}
