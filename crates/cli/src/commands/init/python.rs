//! The app.yaml of a project in Python.

use std::{collections::BTreeMap, path::Path};

use toolchains::Language;

use super::{
    dependencies, dockerfile,
    form::Form,
    manifest::{Resources, Server},
    project::{self, SERVERS, read_text, shell_word},
    verdict,
};
use crate::failure::Failure;

/// Files that have the command of a server.
const COMMAND_FILES: [&str; 2] = ["Procfile", "Dockerfile"];

/// Packages whose module has the same name.
const FRAMEWORKS: [&str; 4] = ["django", "flask", "fastapi", "sqlmodel"];

const USUAL_ENTRIES: [&str; 9] =
    ["wsgi.py", "asgi.py", "app.py", "main.py", "server.py", "app/main.py", "src/app.py", "src/main.py", "app/__init__.py"];

/// The files at the top of the project whose change calls for a build.
const SOURCES: [&str; 4] = ["*.py", "requirements*.txt", "*.toml", "*.lock"];

/// What tools write.
const OUTPUTS: [&str; 4] = ["build", "dist", "htmlcov", "staticfiles"];

/// How a server is started.
#[derive(Debug, Default, PartialEq, Eq)]
struct Start {
    application: String,
    settings: BTreeMap<String, String>,
}

pub fn server(directory: &Path, entry: Option<String>, form: &Form) -> Result<Server, Failure> {
    let Start { application, settings } =
        COMMAND_FILES.iter().find_map(|file| start_in(&read_text(directory.join(file)).ok()?)).unwrap_or_default();
    let settings: BTreeMap<_, _> =
        static_files(directory).into_iter().chain(dockerfile::environment(directory).values).chain(settings).collect();
    let entry = entry.or(Some(application).filter(|named| !named.is_empty())).or_else(|| find_entry(directory));
    let entry = entry.ok_or_else(|| Failure::usage("cannot tell which module has the application", "name it: shoal init shop.api:app"))?;
    let package_file = format!("{}/__init__.py", entry.trim_end_matches('/'));
    let entry = if directory.join(&package_file).is_file() { package_file } else { entry };
    let unwatched: Vec<_> = OUTPUTS.into_iter().map(str::to_owned).chain(project::database_patterns()).collect();
    Ok(Server {
        command: format!("shoal componentize {}{}{}", shell_word(&entry), unlisted_packages(directory), form.preload_flag()),
        watch: project::watch_list(directory, &SOURCES, &unwatched),
        resources: Some(Resources {
            comment: "These limits also apply to the import of the program.",
            limits: format!("{}, reserve: 128Mi, cpuTime: 20s, queue: {{wait: 20s}}", memory_limits(directory)),
        }),
        env: settings,
        ..Server::default()
    })
}

/// The flags that install the frameworks of a project without any list of packages, such as a new project of Django.
pub fn unlisted_packages(directory: &Path) -> String {
    let sources = if dependencies::has_python_list(directory) { Vec::new() } else { project::sources(directory, Language::Python) };
    let lines = || sources.iter().flat_map(|source| source.text.lines());
    let is_imported = |name: &&str| lines().any(|line| verdict::imports(line, name, Language::Python));
    FRAMEWORKS.into_iter().filter(is_imported).map(|name| format!(" --with {name}")).collect()
}

/// Only `runserver` serves the static files of Django, unless WhiteNoise has the output of `collectstatic`.
fn static_files(directory: &Path) -> Option<(String, String)> {
    let sources = project::sources(directory, Language::Python);
    let mentions = |word: &str| sources.iter().flat_map(|source| project::code_lines(&source.text)).any(|(line, _)| line.contains(word));
    let is_collected = mentions("whitenoise") && directory.join("staticfiles/admin").is_dir();
    (mentions("django.contrib.staticfiles") && !is_collected).then(|| ("DJANGO_SERVE_STATIC".to_owned(), "true".to_owned()))
}

/// Argon2 takes up to 100 MiB for each password, and all four sandboxes may check a password at once.
fn memory_limits(directory: &Path) -> &'static str {
    let has_argon2 = project::sources(directory, Language::Python).iter().any(|source| source.text.to_lowercase().contains("argon2"));
    if has_argon2 { "memory: 320Mi, instanceMemory: 1280Mi" } else { "memory: 192Mi, instanceMemory: 512Mi" }
}

/// The first line of `commands` that starts a server. Settings that the shell computes are left to the user.
fn start_in(commands: &str) -> Option<Start> {
    commands.replace("\r\n", "\n").replace("\\\n", " ").lines().filter(|line| !line.trim_start().starts_with('#')).find_map(|line| {
        let words: Vec<&str> = line.split(|letter: char| letter.is_whitespace() || "\"',[]".contains(letter)).collect();
        let server = words.iter().position(|word| SERVERS.iter().any(|server| word.ends_with(server)))?;
        let settings = words.iter().filter_map(|word| word.trim_start_matches("--env=").split_once('=')).filter(|(name, value)| {
            name.chars().all(|letter| letter.is_ascii_uppercase() || letter == '_') && !value.is_empty() && !value.contains('$')
        });
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let application = words[server + 1..].iter().find_map(|word| application_in(word))?;
        let call = if words.contains(&"--factory") { "()" } else { "" };
        Some(Start { application: format!("{application}{call}"), settings })
    })
}

/// `shop.api:app` as it stands, and Django's `shop.wsgi` with the name that gunicorn assumes. An address is neither.
fn application_in(word: &str) -> Option<String> {
    let is_name = |text: &str| text.starts_with(|first: char| first.is_alphabetic() || first == '_') && !text.contains(['/', '=', '$']);
    match word.split_once(':') {
        Some((module, name)) => (is_name(module) && is_name(name) && module != "python").then(|| word.to_owned()),
        None => (is_name(word) && word.rsplit('.').next() == Some("wsgi")).then(|| format!("{word}:application")),
    }
}

fn find_entry(directory: &Path) -> Option<String> {
    let of_django = || {
        let script = read_text(directory.join("manage.py")).ok()?;
        let settings = script.split_once("DJANGO_SETTINGS_MODULE")?.1.split(['"', '\'']).nth(2)?;
        let package = settings.split('.').next()?;
        directory.join(package).join("wsgi.py").is_file().then(|| format!("{package}.wsgi:application"))
    };
    let usual = || match USUAL_ENTRIES.into_iter().find(|file| directory.join(file).is_file())? {
        // As a module it can import its neighbors also if the directory has no `__init__.py`.
        "app/main.py" => Some("app.main:app".to_owned()),
        file => Some(file.to_owned()),
    };
    of_django().or_else(usual).or_else(|| only_application(directory))
}

/// The file that defines an application under a usual name, if exactly one file does.
fn only_application(directory: &Path) -> Option<String> {
    let defines = |line: &str| ["app = ", "application = ", "def create_app(", "def make_app("].iter().any(|start| line.starts_with(start));
    let mut found = project::sources(directory, Language::Python);
    found.retain(|source| source.text.lines().any(|line| defines(line) && !line.contains("Celery(") && !line.contains("Typer(")));
    found.pop().filter(|_| found.is_empty()).map(|source| source.path)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{
        super::manifest::{Storage, load},
        *,
    };

    #[test]
    fn the_command_of_a_server_names_the_application_and_its_settings() {
        for (commands, application, settings) in [
            ("release: python manage.py migrate\r\nweb: gunicorn shop.wsgi -b localhost:8000\r\n", "shop.wsgi:application", ""),
            ("web: DJANGO_SETTINGS_MODULE=shop.live PORT=$PORT gunicorn \\\n shop.wsgi:app", "shop.wsgi:app", "DJANGO_SETTINGS_MODULE"),
            ("RUN pip install uvicorn\nCMD [\"uvicorn\", \"--factory\", \"api.main:make\"]", "api.main:make()", ""),
            ("web: gunicorn 'app:create_app()' --env MODE=live", "app:create_app()", "MODE"),
            ("# web: gunicorn old:app\nweb: python app.py", "", ""),
        ] {
            let start = start_in(commands).unwrap_or_default();
            assert_eq!((start.application.as_str(), start.settings.into_keys().collect::<String>().as_str()), (application, settings));
        }
    }

    #[test]
    fn a_project_with_argon2_gets_memory_for_its_hashes() {
        for (hasher, limit) in [("PBKDF2PasswordHasher", "memory: 192Mi,"), ("Argon2PasswordHasher", "memory: 320Mi,")] {
            let project = tempfile::tempdir().unwrap();
            fs::write(project.path().join("app.py"), format!("PASSWORD_HASHERS = ['{hasher}']")).unwrap();
            assert!(memory_limits(project.path()).starts_with(limit), "{hasher}");
        }
    }

    #[test]
    fn without_a_command_the_layout_names_it() {
        let manage = "os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'shop.settings.dev')\ndef create_app(): ...";
        for (files, expected) in [
            (&["manage.py", "shop/wsgi.py", "main.py"][..], Some("shop.wsgi:application")),
            (&["app/main.py", "app/__init__.py"], Some("app.main:app")),
            (&["app.py", "venv/pyvenv.cfg"], Some("app.py")),
            (&["requirements.txt"], None),
            (&["flaskr/__init__.py", "tests/app.py"], Some("flaskr/__init__.py")),
            (&["one/api.py", "two/api.py"], None),
        ] {
            let project = tempfile::tempdir().unwrap();
            for path in files.iter().map(|file| project.path().join(file)) {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, manage).unwrap();
            }
            let server = server(project.path(), None, &Form::OneProcess).ok();
            let build = server.and_then(|server| load(project.path(), Language::Python, &server, &Storage::default()).pop()?.build);
            assert_eq!(build.as_ref().and_then(|build| build.command.strip_prefix("shoal componentize ")), expected);
            assert!(build.is_none_or(|build| ["*.py", "*/", "*.lock"].iter().all(|one| build.watch.contains(&(*one).to_owned()))));
        }
    }
}
