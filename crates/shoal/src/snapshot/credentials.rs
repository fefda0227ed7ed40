//! Decides whether the credentials of a snapshot are valid after its restore.

use clap::ValueEnum;
use cli::{
    failure::{Exit, Failure},
    terminal::Terminal,
};
use supervisor::CredentialChoice;

const REISSUE_HELP: &str = "create tokens with `shoal token create`, set API keys with `shoal secret set`, and apply the login rules again";

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Credentials {
    Keep,
    Revoke,
}

/// Lists `credentials`, and asks unless the choice is `given`.
pub(super) fn decide(credentials: &[String], given: Option<Credentials>, terminal: &Terminal) -> Result<CredentialChoice, Failure> {
    terminal.eprint(format!(
        "the snapshot has these credentials, even if they were revoked after it was saved:\n  {}",
        credentials.join("\n  ")
    ));
    let choice = match given {
        Some(given) => given,
        None if terminal.interactive => {
            Credentials::from_str(&terminal.ask("Keep them valid, or revoke them all? [keep/revoke] "), true)
                .map_err(|_| Failure::new(Exit::Error, "nothing was restored", "run the command again, and answer `keep` or `revoke`"))?
        }
        None => {
            let help = "add   --credentials revoke   or, if they may be valid again,   --credentials keep";
            return Err(Failure::usage("nothing was restored: the snapshot would revive credentials", help));
        }
    };
    Ok(match choice {
        Credentials::Keep => {
            terminal.eprint("they stay valid");
            CredentialChoice::Keep
        }
        Credentials::Revoke => {
            terminal.eprint(format!("they are revoked when the server starts; then {REISSUE_HELP}"));
            CredentialChoice::Revoke
        }
    })
}
