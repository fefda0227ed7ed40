//! The app.yaml of a Cargo project.

use std::path::Path;

use model::upstream::Protocol;
use toolchains::{
    Language,
    rust::{Program, Workspace},
};

use super::{
    dockerfile,
    manifest::{Resources, Server},
    port::{self, USUAL_PORT},
    project::{self, Source, shell_word},
};
use crate::failure::Failure;

/// A package with one of these dependencies is a server.
const SERVER_CRATES: [&str; 8] = ["axum", "tonic", "hyper", "warp", "poem", "salvo", "actix-web", "rocket"];

/// Which of several such programs is the server.
const USUAL_SERVERS: [&str; 4] = ["server", "api", "web", "app"];

const LOCAL_ADDRESSES: [&str; 5] = ["0.0.0.0", "127.0.0.1", "localhost", "[::]", "[::1]"];

/// What follows such a text is a port.
const BEFORE_PORT: [&str; 6] = ["[0,0,0,0],", "[127,0,0,1],", "\"0.0.0.0\",", "\"127.0.0.1\",", "UNSPECIFIED,", "LOCALHOST,"];

pub fn server(directory: &Path, entry: Option<String>) -> Result<Server, Failure> {
    let root = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
    let workspace = Workspace::around(&root.join(entry.as_deref().unwrap_or(".")))?;
    let entry = entry.or_else(|| find_entry(&workspace, &root)).unwrap_or_else(|| ".".to_owned());
    let program = workspace.program_at(&directory.join(&entry)).map_err(|error| relative_to(directory, error))?;
    let sources = sources_of(program, &workspace);

    let mut env = dockerfile::environment(directory).values;
    let mentions = |text: &str| project::mentions(&sources, text);
    let protocol = if mentions(".add_service(") { Protocol::Http2 } else { Protocol::Http1 };
    let (listen, hint) = port::listen(protocol, &mut env, port_in(&sources).or_else(|| mentions("\"PORT\"").then_some(USUAL_PORT)));
    Ok(Server {
        command: format!("shoal componentize {}", shell_word(&entry)),
        watch: watched(&root, &workspace, program),
        listen,
        resources: Some(Resources { comment: "All requests of a sandbox share its memory.", limits: "memory: 256Mi".to_owned() }),
        env,
        hint,
        ..Server::default()
    })
}

fn is_server(program: &Program) -> bool {
    !program.is_example && program.dependencies.iter().any(|name| SERVER_CRATES.contains(&name.as_str()))
}

/// None if the directory itself selects the program, or if the user must choose.
fn find_entry(workspace: &Workspace, root: &Path) -> Option<String> {
    if workspace.program_at(root).is_ok() {
        return None;
    }
    let mut servers: Vec<_> = workspace.programs.iter().filter(|program| program.source.starts_with(root) && is_server(program)).collect();
    if servers.len() > 1 {
        servers.retain(|program| program.name.rsplit(['-', '_']).next().is_some_and(|word| USUAL_SERVERS.contains(&word)));
    }
    let [only] = servers[..] else { return None };
    Some(only.source.strip_prefix(root).ok()?.to_string_lossy().into_owned())
}

/// The user types paths relative to the project.
fn relative_to(directory: &Path, error: toolchains::Error) -> Failure {
    let short = |text: String| text.replace(&format!("{}/./", directory.display()), "").replace(&format!("{}/", directory.display()), "");
    match error {
        toolchains::Error::Usage { message, help } => Failure::usage(short(message), short(help)),
        other => other.into(),
    }
}

/// The file with `main` first, and without the files of other programs.
fn sources_of(program: &Program, workspace: &Workspace) -> Vec<Source> {
    let is_other = |path: &Path| workspace.programs.iter().any(|one| one.source == path);
    let main = project::read_text(&program.source).map(|text| Source { path: String::new(), text });
    let below = program.local_packages.iter().map(|package| package.join("src")).flat_map(|directory| {
        project::sources(&directory, Language::Rust).into_iter().filter(move |source| !is_other(&directory.join(&source.path)))
    });
    main.into_iter().chain(below).collect()
}

/// The first port after a local address. An address in a URL belongs to another server.
fn port_in(sources: &[Source]) -> Option<u16> {
    let starts: Vec<_> = LOCAL_ADDRESSES.iter().map(|address| format!("\"{address}:")).chain(BEFORE_PORT.map(str::to_owned)).collect();
    port::after(sources, &starts)
}

/// `build.watch`: the project, and the packages and the workspace outside it. Cargo marks its output, which is never watched.
fn watched(root: &Path, workspace: &Workspace, program: &Program) -> serde_json::Value {
    let manifests = ["Cargo.toml", "Cargo.lock"].map(|name| workspace.root.join(name));
    let outside = program.local_packages.iter().chain(&manifests).filter(|path| !path.starts_with(root) && !root.starts_with(path));
    let relative = |path: &Path| {
        let (steps, rest) = root.ancestors().enumerate().find_map(|(steps, above)| Some((steps, path.strip_prefix(above).ok()?)))?;
        Some(format!("{}{}", "../".repeat(steps), rest.display()))
    };
    let outside: Vec<_> = outside.filter_map(|path| relative(path)).collect();
    let patterns: Vec<_> = ["*.rs", "*.proto", "Cargo.*"].into_iter().chain(outside.iter().map(String::as_str)).collect();
    project::watch_list(root, &patterns, &project::database_patterns().collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use model::listen::Listen;

    use super::{
        super::manifest::{Storage, load},
        *,
    };

    #[test]
    fn the_port_follows_a_local_address() {
        for (text, expected) in [
            ("TcpListener::bind(\"0.0.0.0:3000\")", Some(3000)),
            ("let address = \"[::1]:50051\".parse()?;", Some(50051)),
            ("SocketAddr::from(([127, 0, 0, 1], 4000))", Some(4000)),
            ("bind((Ipv4Addr::UNSPECIFIED, 81))", Some(81)),
            ("connect(\"postgres://localhost:5432\");\n// bind(\"0.0.0.0:1\")\nbind(format!(\"0.0.0.0:{port}\"))", None),
            ("bind(\"127.0.0.1:0\")\nmod tests {\nbind(\"127.0.0.1:9\")", None),
        ] {
            assert_eq!(port_in(&[Source { path: String::new(), text: text.to_owned() }]), expected, "{text}");
        }
    }

    #[test]
    fn the_server_of_a_workspace_is_found_with_its_port_and_protocol() {
        let project = tempfile::tempdir().unwrap();
        let package =
            |name: &str, dependencies: &str| format!("package = {{name = '{name}', edition = '2024'}}\ndependencies = {{{dependencies}}}");
        for (file, text) in [
            ("Cargo.toml", "workspace = {resolver = '3', members = ['shop', 'common', 'xtask']}".to_owned()),
            ("shop/Cargo.toml", package("shop", "tonic = '0.14', common.path = '../common'")),
            ("shop/src/bin/client.rs", "connect(\"127.0.0.1:1\")".to_owned()),
            ("shop/src/bin/shop-server.rs", "Server::builder().add_service(shop)".to_owned()),
            ("common/Cargo.toml", package("common", "")),
            ("common/src/lib.rs", "const ADDRESS: &str = \"[::1]:50051\";".to_owned()),
            ("xtask/Cargo.toml", package("xtask", "")),
            ("xtask/src/main.rs", String::new()),
        ] {
            fs::create_dir_all(project.path().join(file).parent().unwrap()).unwrap();
            fs::write(project.path().join(file), text).unwrap();
        }
        for (directory, entry, watched) in [("", "shop/src/bin/shop-server.rs", "*/"), ("shop", "src/bin/shop-server.rs", "../common")] {
            let directory = project.path().join(directory);
            let server = server(&directory, None).ok().unwrap();
            let component = load(&directory, Language::Rust, &server, &Storage::default()).remove(0);
            let build = component.build.unwrap();
            assert_eq!((build.command, server.hint), (format!("shoal componentize {entry}"), None));
            assert!(build.watch.iter().any(|one| one == watched), "{:?}", build.watch);
            assert_eq!(component.listen, Some(Listen { port: 50051, protocol: Protocol::Http2 }));
        }
    }
}
