//! Recognizes programs that keep a SQLite database or uploads in files, and writes their Volume.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use model::{
    Code,
    id::Name,
    manifest::{DATABASE_SUFFIXES, keeps_data_in_tmp},
    problem::Problem,
};
use toolchains::Language;

use super::{
    manifest::{Server, Storage},
    project::{self, Source, code_lines, names_in, shell_word},
};
use crate::failure::Failure;

const DJANGO_SQLITE: &str = "django.db.backends.sqlite3";
const READ_ONLY_SIGNS: [&str; 4] = ["mode=ro", "immutable=1", "readonly:true", "open_readonly"];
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
    /// The paths that the sources name, as they are written. A directory ends with a slash.
    paths: Vec<String>,
    has_django_database: bool,
}

/// Which of the files that a project names count as its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    All,
    /// Not the files for which the project also names a database server or an object store.
    WithoutFallbacks,
}

impl StoredFiles {
    pub fn find(directory: &Path, language: Language, scope: Scope) -> Option<Self> {
        Self::of_sources(&sources(directory, language), scope)
    }

    fn of_sources(sources: &[Source], scope: Scope) -> Option<Self> {
        let (has_sqlite, has_local_uploads) = (has_sqlite(sources, scope), scope == Scope::All || !mentions(sources, &OBJECT_STORES));
        let (mut evidence, mut paths, mut has_django_database) = (None, Vec::new(), false);
        for Source { path, text } in sources {
            for (line, number) in code_lines(text) {
                let literals = || paths_in(line);
                let is_temporary = literals().any(|literal| literal.starts_with("/tmp"))
                    || line.contains(SCRATCH_CALL)
                    || joined_to_tmp(line).is_some_and(|path| is_database(&path));
                let is_django = has_sqlite && line.contains(DJANGO_SQLITE);
                let database = literals().find(|literal| has_sqlite && is_database(literal));
                let is_upload = has_local_uploads && UPLOAD_SIGNS.iter().any(|sign| line.contains(sign)) && !line.contains("multer()");
                if is_temporary || !(is_django || database.is_some() || is_upload) {
                    continue;
                }
                has_django_database |= is_django;
                let upload = literals().last().filter(|_| is_upload).map(|directory| format!("{}/", directory.trim_end_matches('/')));
                paths.extend(database.map(str::to_owned).or(upload));
                if is_read_only(line) {
                    continue;
                }
                let finding = if is_upload { "keeps uploads in files" } else { "keeps a SQLite database in a file" };
                evidence.get_or_insert_with(|| format!("{}:{number} {finding}", path.escape_debug()));
            }
        }
        Some(Self { evidence: evidence?, paths, has_django_database })
    }

    /// The Volume, and Django's migration Job. Also returns hints for the user.
    pub fn storage(&self, server: &Server, directory: &Path, name: &Name) -> (Storage, Vec<String>) {
        let packaged: Vec<_> = server.directories.iter().flatten().map(String::as_str).collect();
        let mounts = self.mounts(&packaged);
        let hints = self.hints(directory, name, &mounts);
        let migrates = self.has_django_database && directory.join("manage.py").is_file();
        (Storage { mounts, migration_flags: migrates.then(|| super::python::unlisted_packages(directory)), ..Storage::default() }, hints)
    }

    /// The keys and values of `volume.paths`. A mount must not contain `packaged`, the names in `/app` that `files` provides.
    fn mounts(&self, packaged: &[&str]) -> BTreeMap<Name, String> {
        let mut mounts = BTreeMap::new();
        if packaged.is_empty() {
            mounts.insert("project".parse().expect("it is a name"), "/app".to_owned());
        }
        for path in &self.paths {
            let (parent, rest) = match path.strip_prefix("/app/").or(path.strip_prefix('/').is_none().then_some(path.as_str())) {
                Some(_) if packaged.is_empty() => continue,
                Some(relative) => ("/app", relative.trim_start_matches("./")),
                None => ("", &path[1..]),
            };
            let top = rest.split_once('/').map(|(top, _)| top).filter(|top| parent.is_empty() || !packaged.contains(top));
            let key = top.and_then(|top| top.to_lowercase().replace('_', "-").parse().ok());
            mounts.extend(key.zip(top.map(|top| format!("{parent}/{top}"))));
        }
        mounts
    }

    /// What the user must do about databases that exist, and about files that no mount covers.
    fn hints(&self, directory: &Path, name: &Name, mounts: &BTreeMap<Name, String>) -> Vec<String> {
        let in_volume = |path: &str| {
            let absolute = if path.starts_with('/') { path.to_owned() } else { format!("/app/{}", path.trim_start_matches("./")) };
            mounts.iter().find_map(|(key, mount)| Some(format!("{name}:/{key}/{}", absolute.strip_prefix(&format!("{mount}/"))?)))
        };
        let import = |existing: String| {
            let source = if existing.ends_with('/') { format!("{existing}.") } else { existing.clone() };
            let command = format!("shoal volume cp {} {} --replace", shell_word(&source), shell_word(&in_volume(&existing)?));
            Some(format!("the Volume starts without {}; to import it after the first apply:   {command}", existing.escape_debug()))
        };
        let mut hints = Vec::new();
        for path in &self.paths {
            if in_volume(path).is_none() {
                let shown = path.escape_debug();
                hints
                    .push(format!("the program cannot write `{shown}`; move it to a directory of its own, and add that to `volume.paths`"));
            }
            hints.extend(existing_data(directory, path).into_iter().filter_map(import));
        }
        hints.dedup();
        hints
    }
}

/// The databases that a program without a Volume only reads. They belong in `files`, because no build contains a database.
/// Also returns hints for the user.
pub fn read_only_databases(server: &Server, directory: &Path, language: Language) -> (Storage, Vec<String>) {
    let sources = sources(directory, language);
    let lines = sources.iter().flat_map(|source| code_lines(&source.text)).filter(|(line, _)| is_read_only(line));
    let named: BTreeSet<&str> = lines.flat_map(|(line, _)| paths_in(line)).filter(|path| is_database(path)).collect();
    let (mut entries, mut hints) = (BTreeSet::new(), Vec::new());
    for path in named {
        let found = existing_data(directory, path.trim_start_matches("/app/"));
        if found.is_empty() {
            hints.push(format!("the program reads the database `{}`; add it to `files`", path.escape_debug()));
        }
        let is_packaged = |top: &str| server.directories.iter().flatten().any(|name| name == top);
        entries.extend(found.into_iter().filter(|file| file.split_once('/').is_none_or(|(top, _)| !is_packaged(top))));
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
    let mut lines = sources.iter().flat_map(|source| code_lines(&source.text).map(|(line, number)| (&source.path, number, line)));
    let found = lines.find_map(|(file, number, line)| {
        let mut paths = paths_in(line).map(str::to_owned).chain(joined_to_tmp(line));
        let path = paths.find(|path| is_database(path) && keeps_data_in_tmp("", path))?;
        Some((format!("{}:{number}", file.escape_debug()), path))
    });
    found.filter(|_| has_sqlite(sources, scope))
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
    mentions(sources, &["sqlite"]) && (scope == Scope::All || !mentions(sources, &OTHER_DATABASES))
}

fn mentions(sources: &[Source], words: &[&str]) -> bool {
    let mut lines = sources.iter().flat_map(|source| code_lines(&source.text)).map(|(line, _)| line.to_lowercase());
    lines.any(|line| words.iter().any(|word| line.contains(word)))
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
    stem.is_some_and(|stem| !stem.is_empty() && !stem.starts_with("django") && !path.contains([' ', '{']))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{
        super::{Form, manifest::load, python},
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
        let (storage, hints) = stored.storage(&server, project.path(), &name);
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
            let (_, hints) =
                StoredFiles::find(project.path(), Language::Python, scope).unwrap().storage(&Server::default(), project.path(), &name);
            hints.iter().filter_map(|hint| Some(hint.split_once("shoal volume cp ")?.1)).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(commands(Scope::WithoutFallbacks), "media/. shop:/project/media/ --replace");
        assert_eq!(commands(Scope::All), "instance/app.db shop:/project/instance/app.db --replace, media/. shop:/project/media/ --replace");
    }

    #[test]
    fn a_url_of_sqlx_has_a_relative_or_an_absolute_path() {
        for (url, expected) in
            [("sqlite:a.db", "a.db"), ("sqlite://data/a.db?mode=rwc", "data/a.db"), ("sqlite:///data/a.db", "/data/a.db")]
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
        let (storage, hints) = read_only_databases(&server, project.path(), Language::Python);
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
    fn databases_and_uploads_get_mounts_that_leave_packaged_files_alone() {
        for (text, packaged, expected) in [
            ("'ENGINE': 'django.db.backends.sqlite3',\n'NAME': BASE_DIR / 'db.sqlite3',", &[][..], Some("project=/app")),
            ("DATABASE=os.path.join(app.instance_path, 'flaskr.sqlite')", &[], Some("project=/app")),
            ("create_engine('sqlite:////var_data/app.db')", &[], Some("project=/app var-data=/var_data")),
            (
                "require('better-sqlite3')('./data/app.db')\nmulter({dest: 'uploads'})",
                &["public"],
                Some("data=/app/data uploads=/app/uploads"),
            ),
            ("sql.Open(\"sqlite\", \"file:app.db?_pragma=busy_timeout(5)\")", &["templates"], Some("")),
            ("multer({dest: 'public/uploads/'})", &["public"], Some("")),
            ("sqlite3.connect('/tmp/cache.db')", &[], None),
            ("sqlite3.connect('file:places.db?mode=ro', uri=True)", &[], None),
            ("require('better-sqlite3')('places.db', { readonly: true })", &[], None),
            ("sqlite3.connect('file:a.db?mode=ro', uri=True)\nsqlite3.connect('a.db')", &[], Some("project=/app")),
            ("sqlite3.connect(':memory:')", &[], None),
            ("# sqlite3.connect('old.db')", &[], None),
            ("# Use PostgreSQL one day.\nsqlite3.connect('app.db')", &[], Some("project=/app")),
            ("dj_database_url.config(default='sqlite:///dev.db')", &[], None),
            ("import boto3\nMEDIA_ROOT = 'media'", &[], None),
            ("const upload = multer();", &[], None),
        ] {
            let found = StoredFiles::of_sources(&[Source { path: "app".to_owned(), text: text.to_owned() }], Scope::WithoutFallbacks);
            let mounts = found.map(|found| found.mounts(packaged).iter().map(|(key, path)| format!("{key}={path}")).collect::<Vec<_>>());
            assert_eq!(mounts.map(|mounts| mounts.join(" ")).as_deref(), expected, "{text}");
        }
    }
}
