//! Decides whether a program runs as one process or in several sandboxes, and writes the settings of each form. No search of the sources
//! can prove that a program keeps no state in memory, so only its owner or its way of being deployed can tell.

use std::path::Path;

use toolchains::Language;

use super::{
    django,
    project::{SERVERS, read_text},
};

/// How a program runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Form {
    /// The default.
    OneProcess,
    /// One process that holds a Volume. With the reason, as `FILE:LINE FINDING`.
    WithVolume(String),
    /// With the reason.
    Stateless(String),
}

impl Form {
    /// The form of a project without a Volume.
    pub fn of_project(directory: &Path, language: Language) -> Self {
        if language == Language::Python && django::is_project(directory) {
            return Self::Stateless("Django is made for several processes".to_owned());
        }
        let is_several = |commands: String| starts_workers(&commands) || configures_workers(&commands, directory);
        let has_workers = |file: &&str| read_text(directory.join(file)).is_ok_and(|text| is_several(commands_in(file, &text)));
        let file = ["Procfile", "Dockerfile", "package.json"].into_iter().find(has_workers);
        file.map_or(Self::OneProcess, |file| Self::Stateless(format!("the start command in {file} has several workers")))
    }

    /// One line that says what the form gives up.
    pub fn summary(&self, language: Language, listens: bool) -> String {
        let serial = if language == Language::Python && !listens { ", handles one request at a time," } else { "" };
        match self {
            Self::OneProcess => format!(
                "the program runs as one long-lived process: it keeps its memory and timers{serial} and gives up scaling and preloading; \
                 `shoal init --stateless` writes several sandboxes"
            ),
            Self::WithVolume(why) => format!(
                "{why}, so the program runs as one long-lived process with a Volume: it keeps its files{serial} and gives up scaling, \
                 preloading and automatic rollback"
            ),
            Self::Stateless(why) => format!(
                "{why}, so the program gets several sandboxes: it scales, and gives up shared or lasting memory and timers between requests"
            ),
        }
    }

    /// The `reuse` and `scale` lines of the component, with their comments.
    pub fn settings(&self, language: Language, listens: bool) -> Vec<String> {
        let (several, single) = match language {
            Language::Python if !listens => ("mode: serial, sandboxes: 4", "mode: serial, sandboxes: 1"),
            Language::Python | Language::Rust => ("sandboxes: 2, maxConcurrent: 50", "sandboxes: 1, maxConcurrent: 1000"),
            Language::Go | Language::Javascript if listens => {
                ("mode: concurrent, sandboxes: 2, maxConcurrent: 50", "mode: concurrent, sandboxes: 1, maxConcurrent: 1000")
            }
            Language::Go | Language::Javascript => {
                ("mode: concurrent, sandboxes: 2, maxConcurrent: 50", "mode: concurrent, sandboxes: 1, maxConcurrent: 100")
            }
        };
        let one_process = |scaling: &str| {
            vec![
                "# The program runs as one long-lived process. To scale out, move its state to a database or a Store and its".to_owned(),
                format!("# timers to `triggers.cron`. Then remove {scaling}, and raise `sandboxes`."),
                format!("reuse: {{{single}, maxRequests: 0, keepRunning: true}}"),
                "scale: {replicas: 1}".to_owned(),
            ]
        };
        match self {
            Self::OneProcess => one_process("`keepRunning`, write `scale: {min: 0, max: 100}`"),
            Self::WithVolume(_) => one_process("`volume`, `rollout` and `keepRunning`, raise `replicas`"),
            Self::Stateless(_) => vec![
                "# Each sandbox is like a separate process, and ends after a minute without requests. If the program keeps".to_owned(),
                "# state in memory or runs timers, set `sandboxes: 1` and `keepRunning: true`, and add `scale: {replicas: 1}`.".to_owned(),
                format!("reuse: {{{several}, maxRequests: 0}}"),
            ],
        }
    }

    /// The `rollout` line of the app, with its comment.
    pub fn rollout(&self) -> &'static str {
        let lines =
            "\n  # Required by `volume`: a rollback cannot undo what the new revision has written.\n  rollout: {autoRollback: false}";
        if matches!(self, Self::WithVolume(_)) { lines } else { "" }
    }

    /// A single sandbox gains nothing from preloading.
    pub fn preload_flag(&self) -> &'static str {
        if matches!(self, Self::Stateless(_)) { " --preload" } else { "" }
    }
}

/// The part of `file` that starts the server.
fn commands_in(file: &str, text: &str) -> String {
    if file == "package.json" {
        let package: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
        return ["start:prod", "start"].iter().find_map(|script| package["scripts"][script].as_str()).unwrap_or_default().to_owned();
    }
    text.replace("\r\n", "\n").replace("\\\n", " ")
}

/// A number that the shell computes may be 1, so it does not count.
fn starts_workers(commands: &str) -> bool {
    commands.lines().filter(|line| !line.trim_start().starts_with('#')).any(|line| {
        let words = words_of(line);
        let runs = |servers: &[&str]| words.iter().any(|word| servers.iter().any(|server| word.ends_with(server)));
        let values_of = |flags: [&'static str; 2]| {
            let attached = words.iter().filter_map(move |word| word.strip_prefix(flags[0]));
            words.windows(2).filter(move |pair| flags.contains(&pair[0])).map(|pair| pair[1]).chain(attached)
        };
        let is_several = |value: &str| value.parse::<u32>().is_ok_and(|count| count > 1);
        ((runs(&SERVERS) || runs(&["fastapi"])) && values_of(["-w", "--workers"]).any(is_several))
            || (runs(&["pm2", "pm2-runtime"])
                && values_of(["-i", "--instances"]).any(|value| is_several(value) || ["max", "0"].contains(&value)))
    })
}

/// Whether gunicorn takes several workers from its configuration file. A flag overrides that file.
fn configures_workers(commands: &str, directory: &Path) -> bool {
    commands.lines().filter(|line| !line.trim_start().starts_with('#')).any(|line| {
        let words: Vec<&str> = words_of(line).into_iter().skip_while(|word| !word.ends_with("gunicorn")).collect();
        if words.len() < 2 || line.contains(" install ") || words.iter().any(|word| word.starts_with("-w") || *word == "--workers") {
            return false;
        }
        let file = words.windows(2).find(|pair| ["-c", "--config"].contains(&pair[0])).map_or("gunicorn.conf.py", |pair| pair[1]);
        let text = read_text(directory.join(file)).unwrap_or_default();
        let last = text.lines().rev().find_map(|line| line.trim_start().strip_prefix("workers")?.trim_start().strip_prefix('='));
        last.and_then(|value| value.split('#').next()?.trim().parse::<u32>().ok()).is_some_and(|count| count > 1)
    })
}

fn words_of(line: &str) -> Vec<&str> {
    line.split(|letter: char| letter.is_whitespace() || "\"',[]=".contains(letter)).filter(|word| !word.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_workers_of_gunicorn_may_be_in_its_configuration() {
        for (command, file, text, is_several) in [
            ("gunicorn -c live.py app:app", "live.py", "workers = 4  # cores", true),
            ("gunicorn app:app", "gunicorn.conf.py", "workers=2", true),
            ("gunicorn app:app", "gunicorn.conf.py", "# workers = 4\nworkers = count()", false),
            ("gunicorn -w 1 app:app", "gunicorn.conf.py", "workers = 4", false),
            ("python app.py", "gunicorn.conf.py", "workers = 4", false),
        ] {
            let project = tempfile::tempdir().unwrap();
            fs::write(project.path().join(file), text).unwrap();
            assert_eq!(configures_workers(command, project.path()), is_several, "{command}: {text}");
        }
    }

    #[test]
    fn only_a_project_for_several_processes_gets_several_sandboxes() {
        for (file, text, is_stateless) in [
            ("app.py", "app = Flask(__name__)", false),
            ("manage.py", "from django.core.management import execute_from_command_line", true),
            ("manage.py", "from flask.cli import main", false),
            ("Procfile", "web: gunicorn app:app", false),
            ("Procfile", "web: gunicorn -w 1 --threads 8 app:app", false),
            ("Procfile", "web: gunicorn -w $WORKERS app:app", false),
            ("Procfile", "web: gunicorn -w4 app:app", true),
            ("Procfile", "web: gunicorn \\\r\n --workers=4 app:app", true),
            ("Procfile", "# web: gunicorn -w 4 app:app\nworker: huey -w 4", false),
            ("Dockerfile", r#"CMD ["uvicorn", "main:app", "--workers", "2"]"#, true),
            ("package.json", r#"{"scripts": {"start": "pm2-runtime start app.js -i max"}}"#, true),
            ("package.json", r#"{"scripts": {"start": "pm2 start app.js", "load": "pm2 start app.js -i 4"}}"#, false),
        ] {
            let project = tempfile::tempdir().unwrap();
            fs::write(project.path().join(file), text).unwrap();
            assert_eq!(matches!(Form::of_project(project.path(), Language::Python), Form::Stateless(_)), is_stateless, "{text}");
        }
    }
}
