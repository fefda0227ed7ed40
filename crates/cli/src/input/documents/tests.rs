//! Files, directories, variables and overlays as a command reads them.

use super::*;

const HELLO: &str = "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {name: hello}\nspec:\n  components:\n    web:\n      source: ./hello.wasm\n      \
                     routes: [{host: hello.localhost}]\n";

fn load(files: &[(&str, &str)], change: impl FnOnce(&mut FileArgs)) -> Result<Documents, String> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (name, text) in files {
        std::fs::write(directory.path().join(name), text).expect("a file is written");
    }
    let mut args = FileArgs::single(directory.path().to_owned());
    change(&mut args);
    let root = directory.path().display().to_string();
    Documents::load(&args, None).map_err(|failure| failure.render(false).replace(&root, "DIR"))
}

#[test]
fn reads_directory_manifests_sorted_by_name() {
    let documents =
        load(&[("b.yaml", HELLO), ("a.yml", &HELLO.replace("name: hello", "name: first")), ("notes.txt", "x")], |_| ()).expect("two");
    let names: Vec<String> = documents.apps.iter().map(|loaded| loaded.app.id().to_string()).collect();
    assert_eq!(names, ["first", "hello"]);
}

#[test]
fn skips_hidden_files_in_directories() {
    let documents = load(&[("a.yaml", HELLO), (".yamllint.yaml", "extends: default\n"), (".sops.yml", "x")], |_| ()).expect("one");
    assert_eq!(documents.apps.len(), 1);
    let hidden = load(&[(".app.yaml", HELLO)], |args| args.files[0].push(".app.yaml")).expect("it is named");
    assert_eq!(hidden.apps.len(), 1);
}

#[test]
fn decodes_utf16_and_byte_order_marks() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let write = |name: &str, bytes: Vec<u8>| std::fs::write(directory.path().join(name), bytes).expect("written");
    let of_powershell = |text: &str| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let app = HELLO.replace("spec:\n", "spec:\n  vars: {host: {}}\n").replace("hello.localhost", "\"${var.host}\"");
    write("app.yaml", of_powershell(&app));
    write("over.yaml", of_powershell("metadata: {labels: {town: Köln}}\n"));
    write("notepad.env", "\u{feff}host=notepad.localhost\r\n".into());
    write("powershell.env", of_powershell("host=\"powershell.localhost\"\r\n"));
    for shell in ["notepad", "powershell"] {
        let mut args = FileArgs::single(directory.path().join("app.yaml"));
        args.overlays.push(directory.path().join("over.yaml"));
        args.var_files.push(directory.path().join(format!("{shell}.env")));
        let documents = Documents::load(&args, None).expect("valid manifests");
        let app = &documents.apps[0].app;
        assert_eq!(app.metadata.labels["town"], "Köln");
        let hosts = app.spec.components.values().flat_map(|component| &component.routes).map(|route| route.host.clone());
        assert_eq!(hosts.collect::<Vec<_>>(), [format!("{shell}.localhost")]);
    }
    write("app.yaml", b"# town\ntown: K\xf6ln\n".to_vec());
    let refused = Documents::load(&FileArgs::single(directory.path().join("app.yaml")), None).expect_err("Latin-1").render(false);
    assert!(
        refused.contains("error[E0207]") && refused.contains("line 2 is not valid UTF-8") && refused.contains("app.yaml:2:8"),
        "{refused}"
    );
    write("hello.wasm", b"\0asm\x0d\0\x01\0".to_vec());
    let refused = Documents::load(&FileArgs::single(directory.path().join("hello.wasm")), None).expect_err("a component").render(false);
    assert!(refused.contains("`shoal run ") && refused.contains("hello.wasm` runs a component"), "{refused}");
}

#[test]
fn collects_problems_of_all_files() {
    let message = load(&[("a.yaml", &HELLO.replace("routes", "rotues")), ("b.yaml", &HELLO.replace("host", "hots"))], |_| ())
        .expect_err("two problems");
    assert!(message.contains("DIR/a.yaml:8:7") && message.contains("DIR/b.yaml:8:"), "{message}");
}

#[test]
fn reports_unreadable_manifest_with_other_problems() {
    let message = load(&[("a.yaml", &HELLO.replace("routes", "rotues"))], |args| {
        args.files.insert(0, args.files[0].join("nothing.yaml"));
    })
    .expect_err("two problems");
    assert!(message.contains("error[E0207]: cannot read DIR/nothing.yaml") && message.contains("DIR/a.yaml:8:7"), "{message}");
}

#[test]
fn rejects_duplicate_app() {
    let message = load(&[("a.yaml", HELLO), ("b.yaml", HELLO)], |_| ()).expect_err("a duplicate app");
    assert!(message.contains("E0104") && message.contains("DIR/b.yaml:3:18"), "{message}");
}

#[test]
fn resolves_text_sources_from_current_directory() {
    let documents = Documents::from_text(HELLO.to_owned(), "(the app of a/b.wasm)".to_owned(), None).expect("one app");
    assert_eq!(documents.apps[0].directory, Path::new("."));
    let problem = Problem::new(Code::E0201, "not a component").at("spec.components.web.source");
    assert_eq!(documents.failure(vec![(0, problem)]).render(false), "error[E0201]: not a component");
}

#[test]
fn rejects_var_without_value() {
    assert!(load(&[("a.yaml", HELLO)], |args| args.vars.push("host".to_owned())).is_err());
}

#[test]
fn env_file_may_contain_undeclared_variables() {
    let app = HELLO.replace("spec:\n", "spec:\n  vars: {HOST: {}}\n").replace("hello.localhost", "\"${var.HOST}\"");
    let env = "export DB_PASSWORD='$x'\nNAME_OF=shop\nHOST=\"${NAME_OF}.localhost\" # here\n";
    let with_env = |args: &mut FileArgs| args.var_files.push(args.files[0].join(".env"));
    let documents = load(&[("a.yaml", &app), (".env", env)], with_env).expect("one app");
    let routes = documents.apps[0].app.spec.components.values().flat_map(|component| &component.routes);
    assert_eq!(routes.map(|route| route.host.as_str()).collect::<Vec<_>>(), ["shop.localhost"]);
    let refused = load(&[("a.yaml", &app), (".env", "HOST=a\nDB_PASSWORD='secret\n")], with_env).expect_err("an unclosed quote");
    assert!(refused.starts_with("error: DIR/.env:2: the value of `DB_PASSWORD` begins with a ' that is not closed\n"), "{refused}");
    assert!(refused.contains("  = help: ") && !refused.contains("secret"), "{refused}");
}

#[test]
fn buffers_pipes_for_repeated_loads() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let app = directory.path().join("app.yaml");
    let pipe = directory.path().join("pipe");
    std::fs::write(&app, HELLO.replace("spec:\n", "spec:\n  vars: {host: {}}\n")).expect("written");
    rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, rustix::fs::Mode::RWXU, 0).expect("a pipe");
    let mut args = FileArgs::single(app);
    args.var_files = vec![pipe.clone(), directory.path().join("later.env")];
    let writer = std::thread::spawn(move || std::fs::write(pipe, "host=secret.localhost\n"));
    let args = args.buffer_pipes().expect("a pipe that is written");
    writer.join().expect("it ends").expect("written");
    assert!(!format!("{args:?}").contains("secret"), "{args:?}");
    let later: Vec<&PathBuf> = args.reloadable_files().collect();
    assert_eq!(later, [&directory.path().join("later.env")]);
    assert!(Documents::load(&args, None).is_err(), "a file that is not there yet");
    std::fs::write(later[0], "x=1\n").expect("written");
    assert!((0..2).all(|_| Documents::load(&args, None).is_ok()));
    let without_value = FileArgs { vars: vec!["host".to_owned()], ..FileArgs::default() };
    assert!(without_value.buffer_pipes().is_err());
}

#[test]
fn fills_in_missing_namespace() {
    let team: Name = "team".parse().expect("a name");
    let directory = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(directory.path().join("a.yaml"), HELLO).expect("written");
    std::fs::write(directory.path().join("b.yaml"), HELLO.replace("{name: hello}", "{name: b, namespace: own}")).expect("written");
    let documents = Documents::load(&FileArgs::single(directory.path().to_owned()), Some(&team)).expect("two");
    let ids: Vec<String> = documents.apps.iter().map(|loaded| loaded.app.id().to_string()).collect();
    assert_eq!(ids, ["team/hello", "own/b"]);
}

#[test]
fn document_limits_override_server_limits() {
    let named = |name: &str| HELLO.replace("{name: hello}", &format!("{{name: hello, namespace: {name}}}"));
    let team = "apiVersion: shoal.dev/v1\nkind: Namespace\nmetadata: {name: team}\nspec: {limits: {maxInFlight: 7}}\n";
    let mut documents = load(&[("a.yaml", &named("team")), ("b.yaml", &named("other")), ("c.yaml", team)], |_| ()).expect("three");
    let other: Name = "other".parse().expect("a name");
    assert_eq!(documents.namespaces_without_limits(), BTreeSet::from([other.clone()]), "only its limits are requested");
    let limits = |count| Limits { max_in_flight: Some(count), queue_length: Some(count), ..Limits::default() };
    documents.apply_limits([(other, limits(9)), ("team".parse().expect("a name"), limits(9))].into()).expect("valid limits");
    let web = |loaded: &LoadedApp| loaded.app.spec.components.values().next().map(|web| web.resources.clone()).expect("a component");
    let found = documents.apps.iter().map(web).map(|web| (web.max_in_flight, web.queue_length));
    assert_eq!(found.collect::<Vec<_>>(), [(7, 1_024), (9, 9)]);
}

#[test]
fn rejects_undeclared_variable() {
    let message = load(&[("a.yaml", HELLO)], |args| args.vars.push("hots=x".to_owned())).expect_err("undeclared");
    assert!(message.starts_with("error[E0111]"), "{message}");
}
