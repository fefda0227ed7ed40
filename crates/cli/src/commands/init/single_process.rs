//! Recognizes programs that are written for one process, and writes their `reuse` settings. A false match costs only the ability
//! to scale out, whereas a missed match gives wrong answers.

use std::path::Path;

use toolchains::Language;

use super::project::{Source, code_lines, sources};

const SCHEDULER: &str = "runs a timer or a scheduler";
const SESSIONS: &str = "keeps sessions in memory";
const DATA: &str = "keeps data in memory";
const CONSUMER: &str = "waits for messages";

/// A line with one of `words` shows `finding`, unless the project also contains one of `unless`.
struct Sign {
    words: &'static [&'static str],
    unless: &'static [&'static str],
    finding: &'static str,
}

const JAVASCRIPT: &[Sign] = &[
    Sign { words: &["express-session", "@fastify/session"], unless: &["store:", "store,", "store }", ".store ="], finding: SESSIONS },
    Sign { words: &["MemoryStore(", "node-cache"], unless: &[], finding: DATA },
    Sign {
        words: &["setInterval(", "node-cron", "node-schedule", "CronJob", "croner", "@nestjs/schedule", "toad-scheduler", "new Agenda("],
        unless: &[],
        finding: SCHEDULER,
    },
];

/// Schedulers that need a thread do not start at all.
const PYTHON: &[Sign] = &[
    Sign { words: &["AsyncIOScheduler(", "@repeat_every", "aiocron"], unless: &[], finding: SCHEDULER },
    Sign { words: &["sessions.backends.cache\"", "sessions.backends.cache'"], unless: &["redis", "memcached"], finding: SESSIONS },
    Sign {
        words: &["connect(\":memory:", "connect(':memory:", "sqlite3.connect(\"/tmp/", "sqlite3.connect('/tmp/"],
        unless: &[],
        finding: DATA,
    },
];

const GO: &[Sign] = &[
    Sign { words: &["time.Tick(", "time.NewTicker(", "robfig/cron", "/gocron"], unless: &[], finding: SCHEDULER },
    Sign { words: &["/memstore\""], unless: &[], finding: SESSIONS },
    Sign { words: &["scs.New("], unless: &[".Store ="], finding: SESSIONS },
    Sign { words: &["patrickmn/go-cache"], unless: &[], finding: DATA },
    // In a program with a database, a mutex usually guards a cache.
    Sign { words: &["sync.Mutex", "sync.RWMutex", "sync.Map"], unless: &["sql", "pgx", "gorm", "redis", "mongo"], finding: DATA },
    Sign {
        words: &[".Consume(", ".ConsumeWithContext(", "Subscribe(", "kafka.NewReader(", "asynq.NewServer(", "pq.NewListener("],
        unless: &[],
        finding: CONSUMER,
    },
];

/// Why the project in `directory` seems to need one process, as `FILE:LINE FINDING`.
pub fn evidence(directory: &Path, language: Language) -> Option<String> {
    find(&sources(directory, language), language)
}

fn find(sources: &[Source], language: Language) -> Option<String> {
    let signs = match language {
        Language::Go => GO,
        Language::Javascript => JAVASCRIPT,
        Language::Python => PYTHON,
    };
    let signs: Vec<&Sign> = signs.iter().filter(|sign| !sources.iter().any(|source| has_any(&source.text, sign.unless))).collect();
    // Django projects are deployed with several workers, so their globals are caches and registries.
    let is_django = sources.iter().any(|source| source.path.ends_with("manage.py") && source.text.contains("django"));
    let may_be_state = |name: &&str| !is_django && !has_any(&name.to_lowercase(), &["cache", "registry"]);
    let is_for_browsers = |source: &&Source| {
        language == Language::Javascript && has_any(&source.text, &["document.querySelector", "useEffect(", "window.addEventListener"])
    };
    sources.iter().filter(|source| !is_for_browsers(source)).find_map(|Source { path, text }| {
        let has_task_loop = language == Language::Python && text.contains("while True") && text.contains("asyncio.sleep(");
        let mut is_in_var_block = false;
        code_lines(text).find_map(|(line, number)| {
            is_in_var_block = line == "var (" || (is_in_var_block && line != ")");
            let global = declared_state(if is_in_var_block { line.trim_start() } else { line });
            let finding = signs.iter().find(|sign| has_any(line, sign.words)).map(|sign| sign.finding);
            let finding = finding.or_else(|| (has_task_loop && line.contains("create_task(")).then_some(SCHEDULER));
            let is_changed_anywhere = |name: &&str| {
                let mut users = sources.iter().filter(|other| other.path == *path || shares(name, line, path, other, language));
                users.any(|user| is_changed(name, line, &user.text, language))
            };
            let finding = finding.or_else(|| global.filter(may_be_state).filter(is_changed_anywhere).map(|_| DATA))?;
            Some(format!("{}:{number} {finding}", path.escape_debug()))
        })
    })
}

fn has_any(text: &str, words: &[&str]) -> bool {
    words.iter().any(|word| text.contains(word))
}

fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// The global that `line` declares, if it is a collection, a counter, a flag, or an object without arguments. Other globals are usually
/// clients and settings.
fn declared_state(line: &str) -> Option<&str> {
    let line = ["export ", "const ", "let ", "var "].iter().fold(line, |line, word| line.strip_prefix(word).unwrap_or(line));
    let (name, rest) = line.split_at(line.find(|letter| !is_in_name(letter)).filter(|length| *length > 0)?);
    // Go may give only a type.
    let value = rest.split_once('=').map_or(rest, |(_, value)| value).trim_start();
    let starts = ["[", "{", "new Map", "new Set", "map[", "make(map", "dict(", "set(", "defaultdict(", "0", "false", "False", "int"];
    (is_object(line) || starts.iter().any(|start| value.starts_with(start))).then_some(name)
}

/// Whether `declaration` creates an object without arguments, other than a collection.
fn is_object(declaration: &str) -> bool {
    let class = declaration.split_once('=').map_or("", |(_, value)| value.trim_start().trim_start_matches("new "));
    class.starts_with(char::is_uppercase)
        && class.trim_end_matches(';').ends_with("()")
        && !class.starts_with("Map")
        && !class.starts_with("Set")
}

/// Whether `name` in `other` is the global that `declaration` in the file `path` declares.
fn shares(name: &str, declaration: &str, path: &str, other: &Source, language: Language) -> bool {
    let has_name = |text: &str| text.split(|letter| !is_in_name(letter)).any(|word| word == name);
    let is_imported = |start: &str| other.text.lines().any(|line| line.starts_with(start) && has_name(line));
    match language {
        Language::Go => Path::new(path).parent() == Path::new(&other.path).parent(),
        Language::Javascript => declaration.starts_with("export ") && other.text.contains(name) && is_imported("import "),
        Language::Python => other.text.contains(name) && is_imported("from "),
    }
}

/// Whether a function in `text` changes the global `name`.
fn is_changed(name: &str, declaration: &str, text: &str, language: Language) -> bool {
    let is_python = language == Language::Python;
    let mut is_in_function = false;
    text.lines().filter(|line| *line != declaration).any(|line| {
        if line.starts_with(char::is_alphabetic) {
            is_in_function = has_any(line, &["def ", "class ", "func", "=>"]) && !line.starts_with("func init(");
        }
        is_in_function |= has_any(line, &["function", "=>"]);
        is_in_function
            && line.match_indices(name).any(|(at, _)| {
                let (before, after) = (&line[..at], &line[at + name.len()..]);
                let is_other = before.ends_with(|letter| is_in_name(letter) || letter == '.')
                    || after.starts_with(is_in_name)
                    || ["const ", "let ", "var "].iter().any(|word| before.ends_with(word));
                let assigns = |rest: &str| [" = ", " += ", "++"].iter().any(|operator| rest.starts_with(operator));
                let is_assigned = if is_python { before.ends_with("global ") } else { assigns(after) || before.ends_with("++") };
                let is_filled = [".push(", ".set(", ".add(", ".append("].iter().any(|call| after.starts_with(call))
                    || (after.starts_with('[') && after.split(']').skip(1).any(assigns));
                let field = after.strip_prefix('.').map(|rest| rest.trim_start_matches(is_in_name));
                let is_counted = field.is_some_and(|rest| rest.starts_with(" += ") || rest.starts_with("++"));
                // An object with such methods is usually the client of a database.
                !is_other && (is_counted || (!is_object(declaration) && (is_assigned || is_filled)))
            })
    })
}

/// The `reuse` and `scale` lines of the component, with their comments.
pub fn settings(language: Language, evidence: Option<&str>) -> String {
    let (several, single) = match language {
        Language::Python => ("mode: serial, sandboxes: 4", "mode: serial, sandboxes: 1"),
        Language::Go | Language::Javascript => {
            ("mode: concurrent, sandboxes: 2, maxConcurrent: 50", "mode: concurrent, sandboxes: 1, maxConcurrent: 100")
        }
    };
    let limit = if language == Language::Python { " It handles one request at a time." } else { "" };
    let lines = match evidence {
        Some(evidence) => vec![
            format!("# The program runs as one long-lived process, because {evidence}.{limit}"),
            "# To scale out, move its state to a database or a Store and its timers to `triggers.cron`.".to_owned(),
            "# Then remove `keepRunning` and `rollout`, and raise `sandboxes` and `replicas`.".to_owned(),
            format!("reuse: {{{single}, maxRequests: 0, keepRunning: true}}"),
            "scale: {replicas: 1}".to_owned(),
        ],
        None => vec![
            "# Each sandbox is like a separate process, and ends after a minute without requests. If the program keeps".to_owned(),
            "# state in memory or runs timers, set `sandboxes: 1` and `keepRunning: true`, and add `scale: {replicas: 1}`.".to_owned(),
            format!("reuse: {{{several}, maxRequests: 0}}"),
        ],
    };
    lines.join("\n      ")
}

/// The `rollout` line of the app, with its comment.
pub fn rollout(evidence: Option<&str>) -> &'static str {
    let lines = "\n  # Required by `keepRunning`: an automatic rollback would run two revisions at once.\n  rollout: {autoRollback: false}";
    if evidence.is_some() { lines } else { "" }
}

/// A single sandbox gains nothing from preloading.
pub fn preload_flag(evidence: Option<&str>) -> &'static str {
    if evidence.is_some() { "" } else { " --preload" }
}

#[cfg(test)]
mod tests {
    use Language::{Go, Javascript, Python};

    use super::*;

    #[test]
    fn state_is_recognized_when_another_file_changes_it() {
        for (language, declaring, other, is_state) in [
            (Javascript, "export const carts = new Map();", "import { carts } from './a.js';\nserve(() => carts.set(1, 2));", true),
            (Javascript, "export const carts = new Map();", "serve((carts) => carts.set(1, 2));", false),
            (Python, "carts = {}", "from a import carts\ndef put():\n    carts[1] = 2", true),
            (Go, "var carts = map[int]int{}", "func put() {\n\tcarts[1] = 2\n}", true),
        ] {
            let sources = [("a", declaring), ("b", other)].map(|(path, text)| Source { path: path.to_owned(), text: text.to_owned() });
            assert_eq!(find(&sources, language).is_some(), is_state, "{other}");
        }
    }

    #[test]
    fn state_and_schedulers_are_recognized_but_not_constants_and_clients() {
        for (language, text, expected) in [
            (Javascript, "const session = require('express-session');", Some(SESSIONS)),
            (Javascript, "const session = require('express-session');\nsession({store: redis})", None),
            (Javascript, "let isIn = false;\nserve(() => {\n  if (ok) isIn = true;\n})", Some(DATA)),
            (Javascript, "export const users: User[] = [];\napp.post('/', (q) => users.push(q.body));", Some(DATA)),
            (Javascript, "const users = [];\nfunction f() {\n  const users = 1;\n  db.users.push(1);\n}", None),
            (Javascript, "let pool;\nfunction f() {\n  pool = new Pool();\n}", None),
            (Javascript, "setInterval(refresh, 1000);", Some(SCHEDULER)),
            (Javascript, "// setInterval(refresh, 1000);", None),
            (Javascript, "useEffect(() => setInterval(draw, 1000));", None),
            (Python, "items: dict[int, str] = {}\ndef put(id):\n    items[id] = 1", Some(DATA)),
            (Python, "count = 0\ndef visit():\n    global count", Some(DATA)),
            (Python, "db = sqlite3.connect(':memory:')", Some(DATA)),
            (Python, "db = sqlite3.connect('words.db')", None),
            (Python, "guard = Guard()\ndef fail():\n    guard.failures += 1", Some(DATA)),
            (Python, "app = FastAPI()\ndef start():\n    app.state.db = connect()", None),
            (Javascript, "const redis = new Redis();\nserve(() => redis.set(1, 2));", None),
            (Go, "\tattemptsMu sync.Mutex", Some(DATA)),
            (Go, "\tmu sync.Mutex\n\tdb *sql.DB", None),
            (Python, "_cache = {}\ndef get(id):\n    _cache[id] = 1", None),
            (Python, "APPS = []\nif DEBUG:\n    APPS.append('toolbar')", None),
            (Python, "asyncio.create_task(f())\nwhile True:\n    await asyncio.sleep(1)", Some(SCHEDULER)),
            (Go, "\tfor range time.Tick(time.Hour) {", Some(SCHEDULER)),
            (Go, "\tdeliveries, err := channel.Consume(queue)", Some(CONSUMER)),
            (Go, "\tnewsletter.Unsubscribe(address)", None),
            (Go, "var albums = []album{}\nfunc post() {\n\talbums = append(albums, a)\n}", Some(DATA)),
            (Go, "var names = map[int]string{}\nfunc init() {\n\tnames[1] = \"a\"\n}", None),
        ] {
            let found = find(&[Source { path: "app".to_owned(), text: text.to_owned() }], language);
            assert_eq!(found, expected.map(|finding| format!("app:1 {finding}")), "{text}");
        }
    }
}
