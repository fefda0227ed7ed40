//! The list of commands in `shoal --help`, in groups.

use clap::Command;

const GROUPS: [(&str, &[&str]); 7] = [
    ("Develop", &["new", "init", "dev", "build", "componentize", "engines", "wit", "run", "push", "convert"]),
    ("Deploy", &["apply", "plan", "diff", "lint", "rollout", "scale", "wait", "delete", "job", "trigger"]),
    ("Observe", &["get", "describe", "why", "logs", "events", "top", "profile", "http", "dashboard"]),
    ("Data", &["secret", "store", "queue", "volume"]),
    ("Access", &["login", "context", "whoami", "token", "audit"]),
    ("Operate a cluster", &["server", "worker", "node", "member", "join-token", "formation-token", "ca", "snapshot", "recover", "doctor"]),
    ("Look up", &["explain", "inspect", "schema", "completions", "version"]),
];

/// clap has one list of subcommands, so they are hidden from it and written into the template. Completions need the `root` without that.
pub fn with_groups(root: Command) -> Command {
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();
    let mut list = String::new();
    for (title, names) in GROUPS {
        list.push_str(&format!("{header}{title}:{header:#}\n"));
        // The client alone lacks some.
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            list.push_str(&format!("  {literal}{:width$}{literal:#}  {about}\n", command.get_name()));
        }
        list.push('\n');
    }
    root.mut_subcommands(|command| command.hide(true))
        .override_usage("shoal [OPTIONS] <COMMAND>")
        .help_template(format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}{{all-args}}{{after-help}}"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::dispatch::Cli;

    #[test]
    fn help_lists_every_command_once() {
        let help = with_groups(Cli::command()).render_help().to_string();
        for command in Cli::command().get_subcommands() {
            let rows = help.lines().filter(|line| line.starts_with(&format!("  {} ", command.get_name())));
            assert_eq!(rows.count(), 1, "{} in\n{help}", command.get_name());
        }
        assert!(help.lines().all(|line| line.len() <= 100), "{help}");
    }
}
