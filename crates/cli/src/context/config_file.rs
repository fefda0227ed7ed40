//! The context file `$XDG_CONFIG_HOME/shoal/config.toml`. Written atomically with mode 0600; errors never contain a
//! token.

use std::{
    collections::BTreeMap,
    fmt, fs,
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use atomic_file::AtomicFile;
use model::id::Name;
use serde::{Deserialize, Serialize};
use transport::AuthorityDigest;

use crate::failure::{Exit, Failure, io_error_text};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Contexts {
    /// The context that is used when none is named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    /// By name.
    #[serde(default, rename = "context")]
    pub all: BTreeMap<String, Context>,
}

/// The servers and credentials of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Context {
    /// URLs of one or several servers.
    pub servers: Vec<String>,
    /// The digest of the cluster's authority; none for a local server without TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_digest: Option<AuthorityDigest>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<SavedToken>,
    /// The default for `-n`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<Name>,
}

/// A token that debug output does not contain.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SavedToken(pub String);

impl fmt::Debug for SavedToken {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Secret")
    }
}

/// Below `$XDG_CONFIG_HOME` or `~/.config`; none when neither is set.
pub fn default_path() -> Option<PathBuf> {
    let directory = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let base = directory("XDG_CONFIG_HOME").or_else(|| directory("HOME").map(|home| home.join(".config")))?;
    Some(base.join("shoal").join("config.toml"))
}

impl Contexts {
    /// Loads the file at `path`; no file means no contexts.
    pub fn load(path: &Path) -> Result<Self, Failure> {
        match fs::read(path).and_then(|bytes| Ok(model::syntax::text::decode(bytes)?)) {
            Ok(text) => Self::parse(&text, path),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(io_failure("read", path, &error)),
        }
    }

    fn parse(text: &str, path: &Path) -> Result<Self, Failure> {
        toml::from_str(text).map_err(|error| {
            // The parser error quotes the file, which contains tokens, so only the line and the message are shown.
            let line = error.span().map(|span| text[..span.start].lines().count().max(1));
            let line = line.map(|line| format!(":{line}")).unwrap_or_default();
            let message = format!("{}{line} cannot be read: {}", path.display(), error.message());
            Failure::new(Exit::Error, message, "fix it, or remove it and log in again")
        })
    }

    /// Writes a temporary file with mode 0600 and renames it.
    pub fn save(&self, path: &Path) -> Result<(), Failure> {
        let text = toml::to_string(self).expect("contexts serialize to TOML");
        let write = || -> io::Result<()> {
            let directory = path.parent().unwrap_or(Path::new("."));
            fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
            let mut file = AtomicFile::with_suffix(path, &format!(".{}", std::process::id()))?;
            file.write_all(text.as_bytes())?;
            file.commit()
        };
        write().map_err(|error| io_failure("write", path, &error))
    }

    /// # Errors
    /// The context does not exist; lists the existing ones.
    pub fn get(&self, name: &str) -> Result<&Context, Failure> {
        self.all.get(name).ok_or_else(|| {
            let known: Vec<&str> = self.all.keys().map(String::as_str).collect();
            let help = if known.is_empty() {
                "shoal login URL creates a context".to_owned()
            } else {
                format!("known contexts: {}", known.join(", "))
            };
            Failure::new(Exit::NotFound, format!("there is no context `{name}`"), help)
        })
    }

    pub fn find_by_server(&self, url: &str) -> Option<(&String, &Context)> {
        let same = |server: &String| server.trim_end_matches('/') == url.trim_end_matches('/');
        self.all.iter().find(|(_, context)| context.servers.iter().any(same))
    }
}

/// Whether other users of this machine can read the file.
pub fn is_readable_by_others(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o077 != 0)
}

fn io_failure(what: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Error, format!("cannot {what} {}: {}", path.display(), io_error_text(error)), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Contexts {
        let context = Context {
            servers: vec!["https://10.0.0.1:7070".to_owned(), "https://10.0.0.2:7070".to_owned()],
            ca_digest: Some(AuthorityDigest::from_bytes([7; 32])),
            token: Some(SavedToken("shoal_abc_def".to_owned())),
            namespace: Some("team".parse().expect("a name")),
        };
        Contexts { current: Some("prod".to_owned()), all: BTreeMap::from([("prod".to_owned(), context)]) }
    }

    #[test]
    fn saves_and_loads_with_mode_0600() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("new/shoal/config.toml");
        assert_eq!(Contexts::load(&path).expect("a missing file is valid"), Contexts::default());
        for round in [example(), Contexts { current: None, ..example() }] {
            round.save(&path).expect("written");
            assert_eq!(Contexts::load(&path).expect("loaded"), round);
            assert!(!is_readable_by_others(&path));
        }
        let names: Vec<_> = fs::read_dir(path.parent().expect("a directory")).expect("readable").collect();
        assert_eq!(names.len(), 1, "no temporary file remains");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).expect("the mode is set");
        assert!(is_readable_by_others(&path));
    }

    #[test]
    fn writes_toml_tables() {
        expect_test::expect![[r#"
            current = "prod"

            [context.prod]
            servers = ["https://10.0.0.1:7070", "https://10.0.0.2:7070"]
            ca-digest = "a4dqobyha4dqobyha4dqobyha4dqobyha4dqobyha4dqobyha4dq"
            token = "shoal_abc_def"
            namespace = "team"
        "#]]
        .assert_eq(&toml::to_string(&example()).expect("text"));
    }

    #[test]
    fn parse_errors_contain_no_token() {
        let check = |text: &str, expected: &str| {
            let message = Contexts::parse(text, Path::new("config.toml")).expect_err("broken").render(false);
            assert!(message.contains(expected) && !message.contains("shoal_abc"), "{message}");
        };
        check("current = 1\n", "config.toml:1");
        check("[context.a]\nservers = []\ntoken = \"shoal_abc_def\" x\n", "config.toml:3");
        check("[context.a]\nservers = []\ntokken = \"shoal_abc_def\"\n", "tokken");
        assert!(!format!("{:?}", example()).contains("shoal_abc"));
    }

    #[test]
    fn finds_contexts_by_name_and_server() {
        let contexts = example();
        assert!(contexts.get("prod").is_ok());
        let missing = contexts.get("dev").expect_err("none");
        assert_eq!((missing.exit, missing.render(false).contains("known contexts: prod")), (Exit::NotFound, true));
        assert_eq!(contexts.find_by_server("https://10.0.0.2:7070/").map(|(name, _)| name.as_str()), Some("prod"));
        assert!(contexts.find_by_server("https://10.0.0.3:7070").is_none());
    }
}
