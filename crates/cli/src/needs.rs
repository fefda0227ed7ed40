//! What a program lacks in its sandbox, as its log shows it, and the settings that provide it. `init`, `dev` and `why` give this advice.

use std::{collections::BTreeSet, path::Path};

use model::{Code, id::Name};

/// The working directory of a program.
pub const PROJECT: &str = "/app";

/// A program can print anything, so its needs are bounded in number and length.
const NEEDS_MAX: usize = 30;
const TEXT_BYTES_MAX: usize = 200;

/// With one of these texts, a line that names a variable says that it has no value.
const ABSENCE_SIGNS: [&str; 11] =
    ["keyerror", "not set", "n't set", "must be", "required", "missing", "not defined", "undefined", "notpresent", "is empty", "variable"];

/// Error codes are written like variables, and runtimes advertise their own variables in errors.
const OTHER_PREFIXES: [&str; 6] = ["ERR_", "FST_", "SQLITE_", "MODULE_", "NODE_", "RUST_"];

/// No Volume can be mounted there.
const RESERVED_DIRECTORIES: [&str; 4] = ["/tmp", "/dev", "/proc", "/sys"];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// The absolute path of a refused write.
    Write(String),
    /// The rule that would allow a refused connection. `HOST` and `PORT` stand for what the node could not know.
    Connection(String),
    Variable(String),
    /// A file of the project that the sandbox does not have, relative to the project.
    File(String),
}

/// The setting for all needs of one kind.
#[derive(Debug, PartialEq, Eq)]
pub struct Advice {
    pub code: Option<Code>,
    pub finding: String,
    /// What to do with `setting`.
    pub remedy: &'static str,
    /// One line for the component.
    pub setting: String,
}

/// Finds the needs in the lines of a log.
#[derive(Debug, Default)]
pub struct NeedReader {
    pub found: BTreeSet<Need>,
    previous: String,
}

impl NeedReader {
    /// Returns the needs that no earlier text has shown.
    pub fn read(&mut self, text: &str) -> BTreeSet<Need> {
        let mut new = BTreeSet::new();
        for line in text.lines() {
            for need in needs_in(line, &self.previous) {
                if self.found.len() < NEEDS_MAX && self.found.insert(need.clone()) {
                    new.insert(need);
                }
            }
            line.clone_into(&mut self.previous);
        }
        new
    }
}

fn needs_in(line: &str, previous: &str) -> Vec<Need> {
    let between = |start: &str, end: &str| Some(line.split_once(start)?.1.rsplit_once(end)?.0);
    if let Some(path) = between("E0320: a write to ", " denied: ") {
        return Vec::from_iter(mount_for(path).filter(|_| is_plain(path)).map(|_| Need::Write(path.to_owned())));
    }
    if let Some(rules) = between("egress: {allow: [", "]}") {
        return rules.split('"').skip(1).step_by(2).filter(|rule| is_plain(rule)).map(|rule| Need::Connection(rule.to_owned())).collect();
    }
    // pydantic names a missing setting in lower case, on the line before.
    if line.trim_start().starts_with("Field required") && is_variable_name(&previous.to_uppercase()) {
        return vec![Need::Variable(previous.to_uppercase())];
    }
    let lower = line.to_lowercase();
    // A traceback indents the lines of code that it quotes.
    if line.starts_with("    ") || !ABSENCE_SIGNS.iter().any(|sign| lower.contains(sign)) {
        return Vec::new();
    }
    let is_variable = |word: &&str| {
        let is_marked = word.contains('_') || [format!("KeyError: '{word}'"), format!("env.{word}")].iter().any(|text| line.contains(text));
        is_variable_name(word) && is_marked && !OTHER_PREFIXES.iter().any(|prefix| word.starts_with(prefix))
    };
    // A client chooses the paths that a program logs.
    let texts = line.split_whitespace().filter(|text| !text.trim_start_matches(['"', '\'']).starts_with('/'));
    let words = texts.flat_map(|text| text.split(|letter: char| !letter.is_alphanumeric() && letter != '_'));
    words.filter(is_variable).map(|name| Need::Variable(name.to_owned())).collect()
}

impl Need {
    /// None if `path` cannot be written into a manifest as it is.
    pub fn file(path: &str) -> Option<Self> {
        is_plain(path).then(|| Self::File(path.to_owned()))
    }
}

/// The files of the project in `directory` that a program has not found, according to its `log`.
pub fn missing_files(log: &str, directory: &Path) -> BTreeSet<Need> {
    let lines = log.lines().filter(|line| line.to_lowercase().contains("no such file"));
    let words = lines.flat_map(|line| line.split(|letter: char| letter.is_whitespace() || "'\"`:,()".contains(letter)));
    let paths = words.map(|word| word.strip_prefix("/app/").unwrap_or(word).trim_start_matches("./"));
    let is_left_out = |path: &&str| is_plain(path) && !path.starts_with('/') && !path.contains("..") && directory.join(path).is_file();
    // A logger often names the source file of its caller.
    let is_source = |path: &&str| [".go", ".rs", ".py", ".js", ".ts"].iter().any(|suffix| path.ends_with(suffix));
    paths.filter(is_left_out).filter(|path| !is_source(path)).take(NEEDS_MAX).map(|path| Need::File(path.to_owned())).collect()
}

pub fn is_variable_name(word: &str) -> bool {
    word.starts_with(|first: char| first.is_ascii_uppercase())
        && word.len() <= TEXT_BYTES_MAX
        && word.chars().all(|letter| letter.is_ascii_uppercase() || letter.is_ascii_digit() || letter == '_')
}

/// Such a text means nothing to YAML in quotes, to the variables of a manifest, or to a terminal.
fn is_plain(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX && text.chars().all(|letter| letter.is_alphanumeric() || " /._-+@:*[]".contains(letter))
}

/// The key and the value in `volume.paths` that make the absolute `path` writable. A directory may end with a slash.
pub fn mount_for(path: &str) -> Option<(Name, String)> {
    let is_within = |directory: &str| Path::new(path).starts_with(directory);
    if !path.starts_with('/') || path.split('/').any(|part| part == "..") || RESERVED_DIRECTORIES.into_iter().any(is_within) {
        return None;
    }
    if is_within(PROJECT) {
        return Some(("project".parse().ok()?, PROJECT.to_owned()));
    }
    // At the top, only a directory can be mounted.
    let directory = path.rsplit_once('/').map(|(parent, _)| parent).filter(|parent| !parent.is_empty());
    let directory = directory.or(Some(path).filter(|path| !path.contains('.')))?;
    let words: Vec<_> = directory.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    Some((words.join("-").to_lowercase().parse().ok()?, directory.to_owned()))
}

/// For the component of the app `app`.
pub fn advice(needs: &BTreeSet<Need>, app: &Name) -> Vec<Advice> {
    let (mut paths, mut rules, mut names, mut files) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for need in needs {
        match need {
            Need::Write(path) => paths.push(path.as_str()),
            Need::Connection(rule) => rules.push(rule.as_str()),
            Need::Variable(name) => names.push(name.as_str()),
            Need::File(path) => files.push(path.as_str()),
        }
    }
    let mounts = paths.iter().filter_map(|path| mount_for(path)).map(|(key, directory)| format!("{key}: {directory:?}"));
    let secrets = names.iter().map(|name| format!("{name}: {{secret: {app}, key: {name}}}"));
    let entries = files.iter().map(|path| format!("{{from: \"./{path}\", to: \"{PROJECT}/{path}\"}}"));
    let all = [
        (!paths.is_empty()).then(|| Advice {
            code: Some(Code::E0320),
            finding: format!("the program cannot write {}", paths.join(", ")),
            remedy: "to keep such files, create a Volume and add",
            setting: format!("volume: {{to: {app}, paths: {{{}}}}}", Vec::from_iter(BTreeSet::from_iter(mounts)).join(", ")),
        }),
        (!rules.is_empty()).then(|| Advice {
            code: Some(Code::E0313),
            finding: format!("the program may not connect to {}", rules.join(", ")),
            remedy: "to allow it, complete and add",
            setting: format!("egress: {{allow: {rules:?}}}"),
        }),
        (!names.is_empty()).then(|| Advice {
            code: None,
            finding: format!("the program has no value for {}", names.join(", ")),
            remedy: "set it in `env`, or create a Secret and add",
            setting: format!("secrets: {{{}}}", secrets.collect::<Vec<_>>().join(", ")),
        }),
        (!files.is_empty()).then(|| Advice {
            code: None,
            finding: format!("the program does not get {}, which is hidden, private or ignored", files.join(", ")),
            remedy: "if the cluster may store it, add to `files`",
            setting: entries.collect::<Vec<_>>().join(", "),
        }),
    ];
    all.into_iter().flatten().collect()
}

impl Advice {
    pub fn help(&self) -> String {
        format!("{}:   {}", self.remedy, self.setting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_shows_writes_connections_and_variables() {
        for (log, expected) in [
            ("E0320: a write to /app/data/a.db denied: the path is read-only", r#"volume: {to: shop, paths: {project: "/app"}}"#),
            ("E0320: a write to /var/my_data/a.db denied: it", r#"volume: {to: shop, paths: {var-my-data: "/var/my_data"}}"#),
            ("E0320: a write to /data denied: it", r#"volume: {to: shop, paths: {data: "/data"}}"#),
            ("E0320: a write to /state.json denied: it", ""),
            ("GET /ADMIN_PASSWORD: missing page", ""),
            ("E0320: a write to /tmp/a denied: it\nE0320: a write to /${HOME}/\"a denied: it", ""),
            ("E0313: denied; this line allows it:\n  egress: {allow: [\"https://a.test\"]}", r#"egress: {allow: ["https://a.test"]}"#),
            ("    key = os.environ['A_KEY']  # required\nKeyError: 'TOKEN'", "secrets: {TOKEN: {secret: shop, key: TOKEN}}"),
            ("API_KEY must be set: NotPresent", "secrets: {API_KEY: {secret: shop, key: API_KEY}}"),
            (
                "1 validation error for Settings\napi_key\n  Field required [type=missing]",
                "secrets: {API_KEY: {secret: shop, key: API_KEY}}",
            ),
            ("TypeError [ERR_INVALID_ARG_TYPE]: The argument must be a string\nGET /missing 404\nLOG_LEVEL is info", ""),
            ("note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace", ""),
        ] {
            let settings = advice(&NeedReader::default().read(log), &"shop".parse().unwrap()).into_iter().map(|advice| advice.setting);
            assert_eq!(settings.collect::<String>(), expected, "{log}");
        }
    }

    #[test]
    fn a_missing_file_counts_if_the_project_has_it() {
        let project = tempfile::tempdir().unwrap();
        ["local.toml", ".key", "main.go"].iter().for_each(|name| std::fs::write(project.path().join(name), "").unwrap());
        let log =
            "main.go:9: open local.toml: No such file or directory\nENOENT: no such file, open '/app/.key'\nno such file: a /etc/passwd";
        assert_eq!(missing_files(log, project.path()), [".key", "local.toml"].map(|name| Need::File(name.to_owned())).into());
    }

    #[test]
    fn a_need_is_reported_once_and_their_number_is_bounded() {
        let mut reader = NeedReader::default();
        assert_eq!([0, 0].map(|_| reader.read("A_KEY is not set").len()), [1, 0]);
        (0..1000).for_each(|number| drop(reader.read(&format!("KEY_{number} is not set"))));
        assert_eq!(reader.found.len(), NEEDS_MAX);
    }
}
