//! Recognizes programs that keep a SQLite database or uploads in files, and writes their Volume.

use std::{collections::BTreeSet, path::Path};

use model::{
    Code,
    id::Name,
    manifest::{DATABASE_SUFFIXES, keeps_data_in_tmp},
    problem::Problem,
};
use toolchains::Language;

use super::{
    frameworks,
    manifest::Storage,
    project::{self, Source, code_lines, names_in, shell_word},
};
use crate::{failure::Failure, needs::PROJECT};

const DJANGO_SQLITE: &str = "django.db.backends.sqlite3";
const READ_ONLY_SIGNS: [&str; 4] = ["mode=ro", "immutable=1", "readonly:true", "open_readonly"];
/// Calls that open a database, whatever its path.
const OPENING_CALLS: [&str; 7] =
    ["sqlite3.connect(", "sqlite3.Database(", "new Database(", "DatabaseSync(", "sqlite.Open(", "Open(\"sqlite", "Connection::open("];
const UPLOAD_SIGNS: [&str; 7] = ["UPLOAD_FOLDER", "UPLOAD_DIR", "MEDIA_ROOT", "multer(", "diskStorage(", "uploadDir", "SaveUploadedFile("];

/// Calls that return `/tmp`.
const TMP_CALLS: [&str; 3] = ["gettempdir()", "os.tmpdir()", "os.TempDir()"];

/// Returns a directory whose name marks its files as disposable.
const SCRATCH_CALL: &str = "tempfile.mkdtemp()";

/// With one of these words, files are usually only the fallback for development.
const OTHER_DATABASES: [&str; 5] = ["postgres", "psycopg", "mysql", "dj_database_url", "mongodb"];
const OBJECT_STORES: [&str; 4] = ["boto3", "storages.backends", "aws-sdk", "minio"];

/// The files that a program writes.
#[derive(Debug, PartialEq, Eq)]
pub struct StoredFiles {
    /// Why the project seems to need a Volume, as `FILE:LINE FINDING`.
    pub evidence: String,
    /// The absolute paths that the sources name. A directory ends with a slash.
    paths: Vec<String>,
    has_django_database: bool,
}

/// Which of the files that a project names count as its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    All,
    /// Not the uploads for which the project also names an object store.
    AllDatabases,
    /// Not the databases for which the project also names a server either.
    WithoutFallbacks,
}

impl StoredFiles {
    /// For `--volume` in a project whose sources name no file.
    pub fn declared() -> Self {
        Self::in_project("it is declared to keep files".to_owned())
    }

    fn in_project(evidence: String) -> Self {
        Self { evidence, paths: Vec::new(), has_django_database: false }
    }

    pub fn find(directory: &Path, language: Language, scope: Scope) -> Option<Self> {
        let sources = sources(directory, language);
        let of_framework = || frameworks::stored_sessions(directory).map(Self::in_project);
        Self::of_sources(&sources, scope).or_else(|| Self::of_opening_call(&sources, scope)).or_else(of_framework)
    }

    fn of_sources(sources: &[Source], scope: Scope) -> Option<Self> {
        let (has_sqlite, has_local_uploads) = (has_sqlite(sources, scope), scope == Scope::All || !mentions(sources, &OBJECT_STORES));
        let (mut evidence, mut paths, mut has_django_database) = (None, Vec::new(), false);
        let has_any = |text: &str, signs: &[&str]| signs.iter().any(|sign| text.contains(sign));
        let may_store =
            |text: &str| has_any(text, &UPLOAD_SIGNS) || has_sqlite && (has_any(text, &DATABASE_SUFFIXES) || text.contains(DJANGO_SQLITE));
        for Source { path, text } in sources.iter().filter(|source| may_store(&source.text)) {
            for (line, number) in code_lines(text) {
                let literals = || paths_in(line);
                let is_temporary = literals().any(|literal| literal.starts_with("/tmp"))
                    || line.contains(SCRATCH_CALL)
                    || joined_to_tmp(line).is_some_and(|path| is_database(&path));
                let is_django = has_sqlite && line.contains(DJANGO_SQLITE);
                let database = literals().find(|literal| has_sqlite && is_database(literal));
                let is_upload = has_local_uploads && has_any(line, &UPLOAD_SIGNS) && !line.contains("multer()");
                if is_temporary || !(is_django || database.is_some() || is_upload) {
                    continue;
                }
                has_django_database |= is_django;
                let upload = literals().last().filter(|_| is_upload);
                let named = database.map(|name| whole_path(line, name));
                paths.extend(named.or(upload.map(|name| format!("{}/", whole_path(line, name).trim_end_matches('/')))));
                if is_read_only(line) {
                    continue;
                }
                let finding = if is_upload { "keeps uploads in files" } else { "keeps a SQLite database in a file" };
                evidence.get_or_insert_with(|| format!("{}:{number} {finding}", path.escape_debug()));
            }
        }
        Some(Self { evidence: evidence?, paths, has_django_database })
    }

    /// For a database whose path is computed.
    fn of_opening_call(sources: &[Source], scope: Scope) -> Option<Self> {
        has_sqlite(sources, scope).then_some(())?;
        let lines = || sources.iter().flat_map(|source| code_lines(&source.text).map(|(line, number)| (&source.path, number, line)));
        let is_disposable =
            |line: &str| [":memory:", "TemporaryDirectory(", "TemporaryFile(", "mkdtemp"].iter().any(|sign| line.contains(sign));
        let has_known_place = lines().any(|(.., line)| is_disposable(line) || is_read_only(line) || paths_in(line).any(is_database));
        let opens = |line: &str| OPENING_CALLS.iter().any(|call| line.split_once(call).is_some_and(|(_, rest)| !rest.starts_with(')')));
        let (file, number, _) = lines().find(|(.., line)| opens(line)).filter(|_| !has_known_place)?;
        Some(Self::in_project(format!("{}:{number} keeps a SQLite database in a file", file.escape_debug())))
    }

    /// The Volume, and Django's migration Job.
    pub fn storage(&self, directory: &Path) -> Storage {
        let migrates = self.has_django_database && directory.join("manage.py").is_file();
        let mut storage = Storage { migration_flags: migrates.then(|| super::python::unlisted_packages(directory)), ..Storage::default() };
        for path in &self.paths {
            storage.add(path);
        }
        if storage.mounts.is_empty() {
            storage.add(PROJECT);
        }
        storage
    }
}

/// The commands that bring the databases and uploads of the project into the Volume of the app `name`.
pub fn import_hints(directory: &Path, name: &Name, storage: &Storage) -> BTreeSet<String> {
    let import = |existing: String| {
        let (key, _) = storage.mounts.iter().find(|(_, mount)| *mount == PROJECT)?;
        let source = if existing.ends_with('/') { format!("{existing}.") } else { existing.clone() };
        let command = format!("shoal volume cp {} {} --replace", shell_word(&source), shell_word(&format!("{name}:/{key}/{existing}")));
        Some(format!("the Volume starts without {}; to import it after the first apply:   {command}", existing.escape_debug()))
    };
    let data = storage.written.iter().filter(|path| is_database(path) || path.ends_with('/')).filter_map(|path| path.strip_prefix("/app/"));
    data.flat_map(|path| existing_data(directory, path)).filter_map(import).collect()
}

/// The absolute path that `line` builds, whose last literal is `last`. A computed start, such as `__dirname`, stands for the project.
fn whole_path(line: &str, last: &str) -> String {
    // Code and literals alternate.
    let parts: Vec<&str> = line.split(['"', '\'', '`']).collect();
    let mut index = (1..parts.len()).step_by(2).rfind(|index| path_of_literal(parts[*index]) == last).unwrap_or(1);
    let is_join = ["join(", "Join(", "resolve("].iter().any(|call| line.contains(call));
    let mut path = last.to_owned();
    while index > 2 {
        let separator = match parts[index - 1].trim() {
            "+" => "",
            "/" | ").join(" => "/",
            "," if is_join => "/",
            _ => break,
        };
        index -= 2;
        path = format!("{}{separator}{path}", path_of_literal(parts[index]));
    }
    let before = parts[index - 1].trim_end();
    let is_computed = path.contains('}') || before.ends_with('+') || is_join && before.ends_with(',');
    let path = path.rsplit('}').next().unwrap_or_default();
    let names = path.split('/').filter(|name| !["", ".", ".."].contains(name));
    let start = if path.starts_with('/') && !is_computed { "" } else { PROJECT };
    names.fold(start.to_owned(), |whole, name| format!("{whole}/{name}"))
}

/// The databases that a program without a Volume only reads. They belong in `files`, because no build contains a database.
/// Also returns hints for the user.
pub fn read_only_databases(directory: &Path, language: Language) -> (Storage, Vec<String>) {
    let sources = sources(directory, language);
    let with_databases = sources.iter().filter(|source| DATABASE_SUFFIXES.iter().any(|suffix| source.text.contains(suffix)));
    let lines = with_databases.flat_map(|source| code_lines(&source.text)).filter(|(line, _)| is_read_only(line));
    let named: BTreeSet<&str> = lines.flat_map(|(line, _)| paths_in(line)).filter(|path| is_database(path)).collect();
    let (mut entries, mut hints) = (BTreeSet::new(), Vec::new());
    for path in named {
        let found = existing_data(directory, path.trim_start_matches("/app/"));
        if found.is_empty() {
            hints.push(format!("the program reads the database `{}`; add it to `files`", path.escape_debug()));
        }
        entries.extend(found);
    }
    (Storage { databases: Vec::from_iter(entries), ..Storage::default() }, hints)
}

/// In a URL of sqlx the path follows the scheme as it is, so three slashes start an absolute path.
fn sources(directory: &Path, language: Language) -> Vec<Source> {
    let mut sources = project::sources(directory, language);
    for source in sources.iter_mut().filter(|_| language == Language::Rust) {
        source.text = source.text.replace("\"sqlite://", "sqlite \"").replace("\"sqlite:", "sqlite \"");
    }
    sources
}

fn is_read_only(line: &str) -> bool {
    let line = line.to_lowercase().replace(' ', "");
    READ_ONLY_SIGNS.iter().any(|sign| line.contains(sign))
}

/// A Volume cannot be mounted in `/tmp`, so only a change of the program can keep a database that is there.
pub fn refuse_temporary_database(directory: &Path, language: Language, scope: Scope) -> Result<(), Failure> {
    let Some((place, path)) = temporary_database(&sources(directory, language), scope) else { return Ok(()) };
    let (path, name) = (path.escape_debug(), path.rsplit('/').next().unwrap_or_default().escape_debug());
    let message = format!("{place} keeps the SQLite database {path} in `/tmp`, whose files are lost whenever a sandbox ends");
    let help = format!(
        "change the path to /data/{name}, which gets a Volume, or to /tmp/scratch/{name} if it is disposable; then run `shoal init` again"
    );
    Err(Failure::from_problem(Problem::new(Code::E0115, message).help(help)))
}

/// `FILE:LINE` and the path.
fn temporary_database(sources: &[Source], scope: Scope) -> Option<(String, String)> {
    has_sqlite(sources, scope).then_some(())?;
    let mut lines = sources.iter().flat_map(|source| code_lines(&source.text).map(|(line, number)| (&source.path, number, line)));
    lines.find_map(|(file, number, line)| {
        let mut paths = paths_in(line).map(str::to_owned).chain(joined_to_tmp(line));
        let path = paths.find(|path| is_database(path) && keeps_data_in_tmp("", path))?;
        Some((format!("{}:{number}", file.escape_debug()), path))
    })
}

/// The path of `join(gettempdir(), "app.db")`. None if a part of it is computed.
fn joined_to_tmp(line: &str) -> Option<String> {
    let (_, rest) = TMP_CALLS.iter().find_map(|call| line.split_once(*call))?;
    let mut path = "/tmp".to_owned();
    for argument in rest.strip_prefix(',')?.split(')').next()?.split(',') {
        path.push('/');
        path.push_str(argument.trim().strip_prefix(['"', '\''])?.strip_suffix(['"', '\''])?);
    }
    Some(path)
}

fn has_sqlite(sources: &[Source], scope: Scope) -> bool {
    mentions(sources, &["sqlite"]) && (scope != Scope::WithoutFallbacks || !mentions(sources, &OTHER_DATABASES))
}

fn mentions(sources: &[Source], words: &[&str]) -> bool {
    let has_word = |text: &str| words.iter().any(|word| text.contains(word));
    let mut texts = sources.iter().map(|source| source.text.to_ascii_lowercase());
    texts.any(|text| has_word(&text) && code_lines(&text).any(|(line, _)| has_word(line)))
}

/// The text literals of `line`, each as a path.
fn paths_in(line: &str) -> impl Iterator<Item = &str> {
    line.split(['"', '\'', '`']).skip(1).step_by(2).map(path_of_literal)
}

/// Where the project has data for `path`. The sources often name only the file, and compute its directory.
fn existing_data(project: &Path, path: &str) -> Vec<String> {
    let path = path.trim_start_matches("./");
    let below = names_in(project).into_iter().filter(|_| is_database(path)).map(|directory| format!("{directory}/{path}"));
    let has_data = |place: &String| project.join(place).is_file() || !names_in(&project.join(place)).is_empty();
    [path.to_owned()].into_iter().chain(below).filter(|place| !path.is_empty() && !path.starts_with('/') && has_data(place)).collect()
}

/// The path in `sqlite:///app.db` or `file:app.db?mode=rwc`.
fn path_of_literal(literal: &str) -> &str {
    let path = literal.split_once(":///").map_or(literal.trim_start_matches("file:"), |(_, path)| path);
    path.split('?').next().unwrap_or_default()
}

/// The name of a module, such as `django.db`, is not a database.
fn is_database(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    let stem = DATABASE_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix));
    stem.is_some_and(|stem| !stem.is_empty() && !stem.starts_with("django") && !path.contains(' '))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{
        super::{
            form::Form,
            manifest::{Server, load},
            python,
        },
        *,
    };

    #[test]
    fn a_default_django_project_gets_a_volume_a_migration_and_a_hint_about_its_database() {
        let (project, name) = (tempfile::tempdir().unwrap(), "shop".parse().unwrap());
        let settings = "'ENGINE': 'django.db.backends.sqlite3',\n'NAME': BASE_DIR / 'db.sqlite3',";
        for (file, text) in [("manage.py", ""), ("wsgi.py", ""), ("settings.py", settings), ("db.sqlite3", "")] {
            fs::write(project.path().join(file), text).unwrap();
        }
        let stored = StoredFiles::find(project.path(), Language::Python, Scope::WithoutFallbacks).unwrap();
        let server = python::server(project.path(), None, &Form::OneProcess).ok().unwrap();
        let storage = stored.storage(project.path());
        let hints = Vec::from_iter(import_hints(project.path(), &name, &storage));
        let components = load(project.path(), Language::Python, &server, &storage);
        assert_eq!(components.iter().filter(|component| component.volume.is_some()).count(), 2);
        assert!(
            matches!(&hints[..], [hint] if hint.ends_with("shoal volume cp db.sqlite3 shop:/project/db.sqlite3 --replace")),
            "{hints:?}"
        );
    }

    #[test]
    fn existing_data_is_found_below_the_project_and_fallbacks_count_on_request() {
        let (project, name) = (tempfile::tempdir().unwrap(), "shop".parse().unwrap());
        let program = "import psycopg\nsqlite3.connect(instance / 'app.db')\nUPLOAD_FOLDER = 'media'";
        for (file, text) in [("app.py", program), ("instance/app.db", ""), ("media/a.png", "")] {
            fs::create_dir_all(project.path().join(file).parent().unwrap()).unwrap();
            fs::write(project.path().join(file), text).unwrap();
        }
        let commands = |scope| {
            let storage = StoredFiles::find(project.path(), Language::Python, scope).unwrap().storage(project.path());
            let hints = import_hints(project.path(), &name, &storage);
            hints.iter().filter_map(|hint| Some(hint.split_once("shoal volume cp ")?.1)).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(commands(Scope::WithoutFallbacks), "media/. shop:/project/media/ --replace");
        assert_eq!(commands(Scope::All), "instance/app.db shop:/project/instance/app.db --replace, media/. shop:/project/media/ --replace");
    }

    #[test]
    fn a_url_of_sqlx_has_a_relative_or_an_absolute_path() {
        for (url, expected) in
            [("sqlite:a.db", "/app/a.db"), ("sqlite://data/a.db?mode=rwc", "/app/data/a.db"), ("sqlite:///data/a.db", "/data/a.db")]
        {
            let project = tempfile::tempdir().unwrap();
            fs::write(project.path().join("main.rs"), format!("Pool::connect(\"{url}\")")).unwrap();
            assert_eq!(StoredFiles::find(project.path(), Language::Rust, Scope::All).unwrap().paths, [expected]);
        }
    }

    #[test]
    fn a_read_only_database_is_added_to_the_files() {
        let project = tempfile::tempdir().unwrap();
        fs::write(project.path().join("app.py"), "connect('file:places.db?mode=ro')\nconnect('file:gone.db?immutable=1')").unwrap();
        fs::write(project.path().join("places.db"), "").unwrap();
        let server = Server { command: "true".to_owned(), watch: ["app.py"].into(), ..Server::default() };
        let (storage, hints) = read_only_databases(project.path(), Language::Python);
        assert_eq!(storage.databases, ["places.db"]);
        assert_eq!(hints, ["the program reads the database `gone.db`; add it to `files`"]);
        assert_eq!(load(project.path(), Language::Python, &server, &storage)[0].files.len(), 1);
    }

    #[test]
    fn a_database_in_tmp_is_refused_unless_it_is_disposable() {
        for (path, is_refused) in [
            ("/tmp/notes.db", true),
            ("/tmp/audit_log.db", true),
            ("/tmp/lock.db", true),
            ("sqlite:////tmp/notes.db", true),
            ("/tmp/scratch/notes.db", false),
            ("/data/notes.db", false),
        ] {
            let sources = [Source { path: "app".to_owned(), text: format!("require('node:sqlite');\nnew DatabaseSync(\"{path}\")") }];
            assert_eq!(
                temporary_database(&sources, Scope::WithoutFallbacks).map(|(place, _)| place),
                is_refused.then(|| "app:2".to_owned()),
                "{path}"
            );
        }
    }

    #[test]
    fn a_path_that_is_joined_to_the_temporary_directory_is_in_tmp() {
        for (line, refused) in [
            ("sqlite3.connect(os.path.join(tempfile.gettempdir(), 'app.db'))", Some("/tmp/app.db")),
            ("require('better-sqlite3')(path.join(os.tmpdir(), 'a', 'b.db'))", Some("/tmp/a/b.db")),
            ("sqlite3.connect(os.path.join(tempfile.gettempdir(), 'scratch', 'app.db'))", None),
            ("sqlite3.connect(os.path.join(tempfile.mkdtemp(), 'out.db'))", None),
        ] {
            let sources = [Source { path: "app".to_owned(), text: line.to_owned() }];
            assert_eq!(temporary_database(&sources, Scope::All).map(|(_, path)| path).as_deref(), refused, "{line}");
            assert_eq!(StoredFiles::of_sources(&sources, Scope::All), None, "{line}");
        }
    }

    #[test]
    fn databases_and_uploads_get_the_mounts_for_their_paths() {
        for (text, expected) in [
            ("'ENGINE': 'django.db.backends.sqlite3',\n'NAME': BASE_DIR / 'db.sqlite3',", Some("project=/app /app/db.sqlite3")),
            ("DATABASE=os.path.join(app.instance_path, 'flaskr.sqlite')", Some("project=/app /app/flaskr.sqlite")),
            ("create_engine('sqlite:////var_data/app.db')", Some("var-data=/var_data /var_data/app.db")),
            ("sqlite3.connect('/srv/shop/db/app.db3')", Some("srv-shop-db=/srv/shop/db /srv/shop/db/app.db3")),
            ("require('better-sqlite3')('./data/a.db')\nmulter({dest: 'uploads'})", Some("project=/app /app/data/a.db /app/uploads/")),
            ("require('better-sqlite3')(__dirname + '/data/a.db')", Some("project=/app /app/data/a.db")),
            ("require('better-sqlite3')(path.join(__dirname, 'data', 'a.db'))", Some("project=/app /app/data/a.db")),
            ("require('better-sqlite3')(path.join('/data', 'a.db'))", Some("data=/data /data/a.db")),
            ("require('better-sqlite3')(`${__dirname}/a.db`)", Some("project=/app /app/a.db")),
            ("sqlite3.connect(f\"{os.getcwd()}/a.db\")", Some("project=/app /app/a.db")),
            ("sqlite3.connect(settings.database)", Some("project=/app /app")),
            ("sql.Open(\"sqlite\", \"file:a.db?_pragma=busy_timeout(5)\")", Some("project=/app /app/a.db")),
            ("sqlite3.connect('/tmp/cache.db')", None),
            ("sqlite3.connect('file:places.db?mode=ro', uri=True)", None),
            ("require('better-sqlite3')('places.db', { readonly: true })", None),
            ("sqlite3.connect('file:a.db?mode=ro', uri=True)\nsqlite3.connect('a.db')", Some("project=/app /app/a.db /app/a.db")),
            ("PLACE = ':memory:'\nsqlite3.connect(PLACE)", None),
            ("# sqlite3.connect('old.db')", None),
            ("# Use PostgreSQL one day.\nsqlite3.connect('a.db')", Some("project=/app /app/a.db")),
            ("dj_database_url.config(default='sqlite:///dev.db')", None),
            ("import boto3\nMEDIA_ROOT = 'media'", None),
            ("const upload = multer();", None),
        ] {
            let project = tempfile::tempdir().unwrap();
            fs::write(project.path().join("app.py"), text).unwrap();
            let found = StoredFiles::find(project.path(), Language::Python, Scope::WithoutFallbacks).map(|found| {
                let Storage { mounts, written, .. } = found.storage(project.path());
                mounts.iter().map(|(key, path)| format!("{key}={path}")).chain(written).collect::<Vec<_>>().join(" ")
            });
            assert_eq!(found.as_deref(), expected, "{text}");
        }
    }
}
