//! The app.yaml of a project in Go.

use std::path::Path;

use model::{listen::PORT_VARIABLE, upstream::Protocol};
use toolchains::Language;

use super::{
    dockerfile,
    manifest::{Resources, Server},
    port::{self, USUAL_PORT},
    project::{self, Source, files_with, mentions, names_in, read_text, shell_word, watch_list},
};
use crate::failure::Failure;

/// What builds write.
const OUTPUTS: [&str; 3] = ["bin", "dist", "tmp"];

/// Which of several programs is the server.
const USUAL_SERVERS: [&str; 4] = ["./cmd/server", "./cmd/api", "./cmd/web", "./cmd/app"];

/// What the server of a WebSocket package is called with: gorilla's, coder's, gobwas's, and the one of `x/net`.
const WEBSOCKET_SERVERS: [&str; 4] = ["websocket.Upgrader", "websocket.Accept(", "ws.UpgradeHTTP(", "websocket.Handler("];

/// What follows such a text is a port. An address on `localhost` more often belongs to a database, so it is the last resort.
const BEFORE_PORT: [&[&str]; 2] = [&["\":", "\"0.0.0.0:", "\"port\","], &["\"localhost:", "\"127.0.0.1:"]];

pub fn server(directory: &Path, entry: Option<String>) -> Result<Server, Failure> {
    let entry = entry.map_or_else(|| find_entry(directory), |entry| Ok(whole_package(directory, entry)))?;
    // The program comes first, and may be in a directory that the search skips, such as `examples`.
    let own = (entry != ".").then(|| project::sources(&directory.join(package_of(&entry)), Language::Go));
    let sources: Vec<_> = own.into_iter().flatten().chain(project::sources(directory, Language::Go)).collect();
    let mut env = dockerfile::environment(directory).values;
    // A program that does not read it would listen on another port than the node expects.
    if ["Getenv", "LookupEnv"].iter().any(|call| mentions(&sources, &format!("{call}(\"PORT\")"))) {
        env.entry(PORT_VARIABLE.to_owned()).or_insert_with(|| USUAL_PORT.to_string());
    }
    let in_sources = || BEFORE_PORT.iter().find_map(|starts| port::after(&sources, starts));
    let (listen, hint) = listen_protocol(&sources).map(|protocol| port::listen(protocol, &mut env, in_sources())).unwrap_or_default();
    let memory = || Resources { comment: "Each open socket or stream takes up to 200Ki.", limits: "memory: 256Mi".to_owned() };
    Ok(Server {
        resources: listen.is_some().then(memory),
        listen,
        hint,
        command: format!("shoal componentize {}", shell_word(&entry)),
        watch: watched(directory),
        env,
        ..Server::default()
    })
}

fn package_of(entry: &str) -> &str {
    if entry.ends_with(".go") { entry.rsplit_once('/').map_or(".", |(package, _)| package) } else { entry }
}

/// Go builds only a named file, which is right only beside other programs.
fn whole_package(directory: &Path, entry: String) -> String {
    let package = directory.join(package_of(&entry));
    let has_main = |name: &String| name.ends_with(".go") && read_text(package.join(name)).is_ok_and(|text| text.contains("func main()"));
    if names_in(&package).iter().filter(|name| has_main(name)).count() == 1 && is_main_package(&package) {
        package_of(&entry).to_owned()
    } else {
        entry
    }
}

/// None if the program serves only plain requests, which need no `listen`.
fn listen_protocol(sources: &[Source]) -> Option<Protocol> {
    let serves_http = ["ListenAndServe(", "http.Serve("].iter().any(|call| mentions(sources, call));
    // Of two servers only one gets requests, and that is the one for browsers.
    let serves_grpc = mentions(sources, "grpc.NewServer(");
    if (serves_grpc && !serves_http) || ((serves_grpc || mounts_connect(sources)) && accepts_h2c(sources)) {
        return Some(Protocol::Http2);
    }
    WEBSOCKET_SERVERS.iter().any(|sign| mentions(sources, sign)).then_some(Protocol::Http1)
}

/// Finds a call such as `greetv1connect.NewGreetServiceHandler(`. The generated code of a mere client has such calls too.
fn mounts_connect(sources: &[Source]) -> bool {
    let written = sources.iter().filter(|source| !source.path.ends_with(".connect.go"));
    written.flat_map(|source| project::code_lines(&source.text)).any(|(line, _)| line.contains("connect.New") && line.contains("Handler("))
}

/// A client sets its protocols with the same method as a server.
fn accepts_h2c(sources: &[Source]) -> bool {
    let sets_protocols = |file: &[Source]| mentions(file, "SetUnencryptedHTTP2(true)") && mentions(file, "http.Server{");
    mentions(sources, "h2c.NewHandler(") || sources.chunks(1).any(sets_protocols)
}

/// `build.watch`. A usual output directory is a source if it has Go files.
fn watched(directory: &Path) -> serde_json::Value {
    let outputs = OUTPUTS.into_iter().filter(|name| files_with(&directory.join(name), &[".go"]).is_empty());
    watch_list(directory, &["*.go", "go.*"], &outputs.map(str::to_owned).collect::<Vec<_>>())
}

fn find_entry(directory: &Path) -> Result<String, Failure> {
    let below = |parent: &'static str| names_in(&directory.join(parent)).into_iter().map(move |name| format!("{parent}/{name}"));
    let candidates = [".".to_owned()].into_iter().chain(below("./cmd")).chain(below("."));
    let programs: Vec<_> = candidates.filter(|path| is_main_package(&directory.join(path))).collect();
    let usual = ["."].into_iter().chain(USUAL_SERVERS).find(|usual| programs.iter().any(|path| path == usual));
    match (usual, &programs[..]) {
        (Some(usual), _) => Ok(usual.to_owned()),
        (None, [only]) => Ok(only.clone()),
        (None, []) => Err(Failure::usage("no main package was found", "name its directory: shoal init ./cmd/api")),
        (None, [first, ..]) => Err(Failure::usage(
            format!("the project has several programs: {}", programs.join(", ")),
            format!("name the server: shoal init {first}"),
        )),
    }
}

/// Generators are often main packages that `go build` ignores.
fn is_main_package(directory: &Path) -> bool {
    let sources = names_in(directory).into_iter().filter(|name| name.ends_with(".go") && !name.ends_with("_test.go"));
    let mut texts = sources.filter_map(|name| read_text(directory.join(name)).ok());
    let is_clause = |line: &str| line.split_whitespace().take(2).eq(["package", "main"]);
    texts.any(|text| text.lines().any(is_clause) && !text.contains("//go:build ignore"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use model::listen::Listen;
    use serde_json::json;

    use super::*;

    #[test]
    fn an_output_directory_with_go_files_is_watched() {
        for (file, text, expected) in
            [("main.go", "package main", "*.go go.* */ !bin !dist !tmp"), ("dist/embed.go", "//go:embed *", "*.go go.* */ !bin !tmp")]
        {
            let project = tempfile::tempdir().unwrap();
            fs::create_dir_all(project.path().join(file).parent().unwrap()).unwrap();
            fs::write(project.path().join(file), text).unwrap();
            assert_eq!(watched(project.path()), json!(expected.split(' ').collect::<Vec<_>>()), "{text}");
        }
    }

    #[test]
    fn a_server_of_websockets_or_grpc_listens() {
        for (text, expected) in [
            ("http.ListenAndServe(\":3000\", nil)", None),
            ("redis(\"localhost:6379\")\nwebsocket.Upgrader{}\nListenAndServe(\":3000\", nil)", Some((3000, Protocol::Http1))),
            ("flag.String(\"addr\", \"localhost:81\", \"\")\nwebsocket.Accept(w, r, nil)", Some((81, Protocol::Http1))),
            ("flag.Int(\"port\", 50051, \"\")\ngrpc.NewServer()", Some((50051, Protocol::Http2))),
            ("cmp.Or(os.Getenv(\"PORT\"), \":9\")\ngrpc.NewServer()", Some((8080, Protocol::Http2))),
            ("grpc.NewServer()\nhttp.ListenAndServe(\":3000\", gateway)", None),
            ("grpc.NewServer()\nhttp.ListenAndServe(\":81\", h2c.NewHandler(both, nil))", Some((81, Protocol::Http2))),
            ("aconnect.NewAHandler(a)\np.SetUnencryptedHTTP2(true)\nhttp.Server{Addr: \":81\"}", Some((81, Protocol::Http2))),
            ("aconnect.NewAHandler(a)\nhttp.Server{Addr: \":81\"}", None),
            ("aconnect.NewAClient(a)\np.SetUnencryptedHTTP2(true)\nhttp.Server{Addr: \":81\"}", None),
        ] {
            let project = tempfile::tempdir().unwrap();
            fs::write(project.path().join("main.go"), format!("package main\n{text}")).unwrap();
            let server = server(project.path(), None).unwrap();
            assert_eq!(server.listen, expected.map(|(port, protocol)| Listen { port, protocol }), "{text}");
            assert!(server.env.is_empty(), "{text}");
        }
    }

    #[test]
    fn a_named_file_stands_for_its_package_also_among_examples() {
        let project = tempfile::tempdir().unwrap();
        fs::create_dir_all(project.path().join("examples/chat")).unwrap();
        for (name, text) in [("main.go", "func main() {}"), ("hub.go", "websocket.Upgrader{}")] {
            fs::write(project.path().join("examples/chat").join(name), format!("package main\n{text}")).unwrap();
        }
        let server = server(project.path(), Some("examples/chat/main.go".to_owned())).unwrap();
        assert_eq!((server.command.as_str(), server.listen.is_some()), ("shoal componentize examples/chat", true));
    }

    #[test]
    fn the_entry_is_the_only_or_the_usual_main_package() {
        for (files, expected) in [
            (&["main.go", "cmd/api/main.go"][..], Some(".")),
            (&["cmd/migrate/main.go", "cmd/api/main.go"], Some("./cmd/api")),
            (&["src/main.go", "main_test.go"], Some("./src")),
            (&["cmd/one/main.go", "cmd/two/main.go"], None),
            (&[], None),
        ] {
            let project = tempfile::tempdir().unwrap();
            for path in files.iter().map(|file| project.path().join(file)) {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, "package main\n").unwrap();
            }
            assert_eq!(find_entry(project.path()).ok().as_deref(), expected, "{files:?}");
        }
    }
}
