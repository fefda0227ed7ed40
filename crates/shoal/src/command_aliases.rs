//! Command names of other tools: runs those with an equivalent here, and suggests a command for the others. Never
//! shadows an existing command.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use cli::failure::Failure;

#[derive(Debug)]
pub enum AliasMatch {
    /// The equivalent command line.
    Replacement(Vec<OsString>),
    /// A message with the command to use.
    Suggestion(Failure),
}

pub(crate) const ALIASES: [(&str, &[&str]); 4] =
    [("ps", &["get", "instances"]), ("status", &["get", "apps"]), ("rollback", &["rollout", "undo"]), ("deploy", &["apply"])];

/// Names, why there is no such command, and what to use.
const SUGGESTIONS: [(&[&str], &str, &str); 12] = [
    (
        &["dev", "server", "worker", "snapshot", "recover", "doctor"],
        "this is a client-only build, and the command needs the full build",
        "on Linux, install the package, or build it without --no-default-features",
    ),
    (
        &["restart", "reload"],
        "there is no restart command",
        "a new revision replaces all sandboxes: change `env` of the component and `shoal apply`",
    ),
    (
        &["exec", "ssh", "shell", "attach"],
        "there is no shell inside a component",
        "`shoal logs APP` shows what it wrote, `shoal why APP` what is wrong with it",
    ),
    (
        &["port-forward", "proxy", "expose"],
        "there is no port to forward: the gateway answers for every component",
        "`shoal http APP/COMPONENT GET /` sends a request, `shoal get routes -o wide` lists the URLs",
    ),
    (&["template", "launch"], "a project is created by another command", "shoal new NAME"),
    (&["create"], "objects are created by applying manifests", "`shoal apply -f FILE`; `shoal new NAME` starts a project"),
    (&["swarm", "cluster"], "the first server creates the cluster", "`shoal server`, and `shoal server --join HOST` for the others"),
    (&["up", "serve", "watch"], "a local node and the app in this directory are started by another command", "shoal dev"),
    (
        &["stop", "down", "start"],
        "an app cannot be stopped or started directly",
        "`shoal scale APP/COMPONENT=0` stops a component and `=1` starts it, `shoal delete app/NAME` deletes an app",
    ),
    (&["rm", "remove", "destroy"], "objects are deleted with `delete`", "shoal delete app/NAME"),
    (&["list", "ls"], "lists are printed by `get`", "shoal get apps"),
    (&["edit"], "an app is changed by applying its manifest", "`shoal get app NAME -o yaml` prints it, `shoal apply` applies it"),
];

/// Finds the alias in `typed`, which clap rejected with `error`.
pub fn find(error: &clap::Error, typed: &[OsString], is_command: impl Fn(&str) -> bool) -> Option<AliasMatch> {
    if let (ErrorKind::UnknownArgument, Some(ContextValue::String(flag))) = (error.kind(), error.get(ContextKind::InvalidArg))
        && flag == "--dry-run"
        && typed.iter().any(|word| word == "apply")
    {
        let message = "`--dry-run`: the changes of an apply are shown by another command";
        return Some(AliasMatch::Suggestion(Failure::usage(message, "shoal plan -f FILE")));
    }
    let (ErrorKind::InvalidSubcommand, Some(ContextValue::String(word))) = (error.kind(), error.get(ContextKind::InvalidSubcommand)) else {
        return None;
    };
    let at = typed.iter().skip(1).position(|typed| typed == word.as_str())? + 1;
    // kubectl users type `rollout restart`.
    let before = typed[1..at].iter().filter_map(|word| word.to_str()).find(|word| is_command(word));
    if before.is_some_and(|before| before != "rollout" || word != "restart") {
        return None;
    }
    if let Some((_, same)) = ALIASES.iter().find(|(alias, _)| alias == word) {
        let words = same.iter().map(OsString::from);
        return Some(AliasMatch::Replacement(typed[..at].iter().cloned().chain(words).chain(typed[at + 1..].iter().cloned()).collect()));
    }
    let (_, why, instead) = SUGGESTIONS.iter().find(|(aliases, ..)| aliases.contains(&word.as_str()))?;
    Some(AliasMatch::Suggestion(Failure::usage(format!("`{word}`: {why}"), *instead)))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::dispatch::Cli;

    fn result_of(typed: &str) -> String {
        let words: Vec<OsString> = typed.split(' ').map(OsString::from).collect();
        let error = Cli::try_parse_from(&words).expect_err("not a shoal command");
        match find(&error, &words, |word| Cli::command().find_subcommand(word).is_some()) {
            Some(AliasMatch::Replacement(words)) => {
                assert!(Cli::try_parse_from(&words).is_ok(), "{words:?}");
                words.join(" ".as_ref()).into_string().expect("text")
            }
            Some(AliasMatch::Suggestion(failure)) => failure.render(false),
            None => "unknown".to_owned(),
        }
    }

    #[test]
    fn runs_aliases() {
        assert_eq!(result_of("shoal ps"), "shoal get instances");
        assert_eq!(result_of("shoal -n team ps -o wide"), "shoal -n team get instances -o wide");
        assert_eq!(result_of("shoal status hello"), "shoal get apps hello");
        assert_eq!(result_of("shoal rollback hello --to 3"), "shoal rollout undo hello --to 3");
        assert_eq!(result_of("shoal deploy app.yaml"), "shoal apply app.yaml");
    }

    #[test]
    fn suggests_commands_for_foreign_names() {
        for (typed, expected) in [
            ("shoal exec hello sh", "`shoal logs APP`"),
            ("shoal port-forward hello 8080", "`shoal http APP/COMPONENT GET /`"),
            ("shoal launch", "shoal new NAME"),
            ("shoal create -f app.yaml", "`shoal apply -f FILE`"),
            ("shoal swarm init", "`shoal server`"),
            ("shoal apply -f app.yaml --dry-run", "shoal plan -f FILE"),
            ("shoal apply app.yaml --dry-run=client", "shoal plan -f FILE"),
            ("shoal restart hello", "a new revision replaces"),
            ("shoal rollout restart hello", "a new revision replaces"),
            ("shoal secret restart", "unknown"),
            ("shoal frobnicate", "unknown"),
        ] {
            assert!(result_of(typed).contains(expected), "{typed}: {}", result_of(typed));
        }
    }

    #[test]
    fn aliases_hide_no_command() {
        // The first suggestion is for a client alone, which lacks these commands.
        assert!(SUGGESTIONS[0].0.iter().all(|name| Cli::command().find_subcommand(name).is_some()));
        let aliases =
            ALIASES.iter().map(|(alias, _)| *alias).chain(SUGGESTIONS[1..].iter().flat_map(|(aliases, ..)| aliases.iter().copied()));
        for alias in aliases {
            assert!(Cli::command().find_subcommand(alias).is_none(), "{alias}");
        }
    }
}
