//! Keeps docs/reference/commands.md equal to the help of the command line.

use std::fmt::Write as _;

use clap::{Arg, Command, CommandFactory};

use crate::dispatch::Cli;

const HEAD: &str = "# Command reference\n\n\
    Every command with its arguments, as `shoal COMMAND --help` shows them. A flag overrides its environment variable.\n\
    `shoal ps` is short for `shoal get instances`, and `shoal status` for `shoal get apps`.\n\
    Exit codes are in [exit-codes.md](exit-codes.md).\n\n## Options of every command\n";

#[test]
fn command_reference_is_current() {
    let root = Cli::command();
    let mut page = HEAD.to_owned();
    arguments(&mut page, &root);
    root.get_subcommands().for_each(|command| section(&mut page, "shoal", command));
    expect_test::expect_file!["../../../docs/reference/commands.md"].assert_eq(&page);
}

fn section(page: &mut String, parent: &str, command: &Command) {
    if command.is_hide_set() {
        return;
    }
    let name = format!("{parent} {}", command.get_name());
    let level = if parent == "shoal" { "##" } else { "###" };
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let _ = writeln!(page, "\n{level} {name}\n\n{}.", about.trim_end_matches('.'));
    let short = crate::command_aliases::ALIASES.iter().filter(|(_, words)| format!("shoal {}", words.join(" ")) == name);
    let aliases = command.get_visible_aliases().map(|alias| format!("`{parent} {alias}`"));
    let aliases: Vec<String> = aliases.chain(short.map(|(alias, _)| format!("`shoal {alias}`"))).collect();
    if !aliases.is_empty() {
        let _ = writeln!(page, "\nAlso: {}.", aliases.join(", "));
    }
    arguments(page, command);
    command.get_subcommands().for_each(|inner| section(page, &name, inner));
}

fn arguments(page: &mut String, command: &Command) {
    let rows: String = command.get_arguments().filter(|argument| !argument.is_hide_set()).map(row).collect();
    if !rows.is_empty() {
        let _ = write!(page, "\n| argument | what |\n|---|---|\n{rows}");
    }
}

fn row(argument: &Arg) -> String {
    let takes_value = argument.get_action().takes_values();
    let flags = [argument.get_short().map(|short| format!("-{short}")), argument.get_long().map(|long| format!("--{long}"))];
    let flags = flags.into_iter().flatten().collect::<Vec<_>>().join(", ");
    let value = argument.get_value_names().and_then(<[_]>::first).filter(|_| takes_value).map_or("", |name| name.as_str());
    let mut what = format!("{}.", argument.get_help().map(ToString::to_string).unwrap_or_default().trim_end_matches('.'));
    if let (true, [default]) = (takes_value, argument.get_default_values()) {
        let _ = write!(what, " Default: `{}`.", default.to_string_lossy());
    }
    if let Some(variable) = argument.get_env() {
        let _ = write!(what, " `{}`", variable.to_string_lossy());
    }
    format!("| `{}` | {} |\n", format!("{flags} {value}").trim().replace('|', "\\|"), what.replace('|', "\\|"))
}
