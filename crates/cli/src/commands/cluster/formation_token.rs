//! `shoal formation-token`: creates the token with which machines with empty data directories form a cluster. Needs no
//! server.

use std::{
    fs::OpenOptions,
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use transport::FormationToken;

use crate::{
    failure::{Exit, Failure, Outcome, io_error_text},
    session::Session,
};

#[derive(Debug, Args)]
pub struct FormationTokenArgs {
    #[command(subcommand)]
    what: FormationTokenCommand,
}

#[derive(Debug, Subcommand)]
enum FormationTokenCommand {
    /// Create a token, on any machine. Give the same token to every machine that forms the cluster, and keep it secret.
    #[command(after_help = "Example: shoal formation-token create --out formation.token")]
    Create {
        /// The file to write it to, readable only by its owner [default: standard output].
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
}

const CREATED_HINT: &str = "machines with this token can join until the cluster is formed; afterwards the token is no longer valid
next, on every machine: shoal server --data-dir /var/lib/shoal --expect 3 --peers A,B,C --token-file FILE";

pub fn run(args: FormationTokenArgs, session: &Session) -> Outcome {
    let FormationTokenCommand::Create { out } = args.what;
    let token = FormationToken::create();
    match out {
        None => session.terminal.print(token.to_string()),
        Some(path) => {
            write_token(&path, &token).map_err(|error| {
                let help = if error.kind() == io::ErrorKind::AlreadyExists { "it may be in use: name another file" } else { "" };
                Failure::new(Exit::Error, format!("cannot write the token to {}: {}", path.display(), io_error_text(&error)), help)
            })?;
            session.terminal.print(path.display());
        }
    }
    session.terminal.hint(CREATED_HINT);
    Ok(Exit::Done)
}

/// Never overwrites a file: the token in it may be in use.
fn write_token(path: &Path, token: &FormationToken) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    writeln!(file, "{token}")?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn writes_token_once_with_mode_0600() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("formation.token");
        let token = FormationToken::create();
        write_token(&path, &token).expect("a new file");
        assert_eq!(std::fs::read_to_string(&path).expect("readable").parse(), Ok(token));
        assert_eq!(path.metadata().expect("it is there").permissions().mode() & 0o777, 0o600);
        let again = write_token(&path, &FormationToken::create()).expect_err("it is there already");
        assert_eq!(again.kind(), io::ErrorKind::AlreadyExists);
    }
}
