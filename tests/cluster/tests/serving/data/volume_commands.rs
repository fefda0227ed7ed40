//! `shoal volume`: files go in and out while an app uses the Volume.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use cluster_tests::{
    node::Node,
    on_both_backends,
    postgres::Backend,
    volume::{Appenders, app, read, request, volume},
};

on_both_backends!(copies_exports_and_imports_files);

async fn copies_exports_and_imports_files(backend: &mut Backend) {
    let node = backend.node().await;
    let provider = backend.0.as_ref().map(|postgres| postgres.provider()).unwrap_or_default();
    let large = format!("SQLite format 3\0{}", "0123456789".repeat(250_000));
    let local = node.write("local/db", &large).parent().unwrap().to_owned();
    node.write("local/db-wal", "committed");
    let run = |words: &str| node.run(&format!("volume {}", words.replace("LOCAL", local.to_str().unwrap())));

    node.apply(&volume(&provider)).expect(0);
    assert!(run("cp LOCAL/db files:/").expect(64).err.contains("no app could see `/db`"));
    run("cp LOCAL/db files:/data").expect(0);
    node.apply(&app("resources: {queue: {wait: 25s}}")).expect(0);
    assert!(read(&node.http, "/db").await == large);
    assert_eq!(read(&node.http, "/db-wal").await, "committed");
    assert!(run("cp LOCAL/db files:/data").expect(9).err.contains("files:/data/db exists"));

    let appenders = Appenders::start(vec![node.http.clone(); 2]);
    appenders.acknowledged(5).await;
    assert_eq!(run("ls files -o name").expect(0).out, "/data\n/data/db\n/data/db-wal\n/data/log\n");
    run("cp files:/data/db LOCAL/copy").expect(0);
    assert!(fs::read_to_string(local.join("copy")).unwrap() == large && local.join("copy-wal").exists());
    run("cp files:/data/db LOCAL/copy").expect(9);
    run("cp files:/data/none LOCAL").expect(6);
    std::os::unix::fs::symlink("missing", local.join("link")).unwrap();
    run("cp files:/data/db LOCAL/link").expect(9);
    let archive = node.write("local/files.tar.gz", "earlier");
    assert!(run("export files LOCAL/files.tar.gz").expect(9).err.contains("add --replace"));
    assert_eq!(fs::read_to_string(archive).unwrap(), "earlier");
    let mut failing = node.command(&["volume", "export", "files", "local/failed.tar"]);
    assert_eq!(failing.env("TMPDIR", local.join("missing")).output().unwrap().status.code(), Some(1));
    let names: Vec<_> = fs::read_dir(&local).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    assert!(names.iter().all(|name| name != "failed.tar" && !name.starts_with('.')), "{names:?}");
    run("export files LOCAL/files.tar.gz --replace").expect(0);
    let listed = Command::new("tar").arg("tzf").arg(local.join("files.tar.gz")).output().unwrap();
    assert_eq!(String::from_utf8(listed.stdout).unwrap().replace("data/\n", "data\n"), "data\ndata/db\ndata/db-wal\ndata/log\n");
    node.write("local/new/db", "SQLite format 3\0newer");
    run("cp LOCAL/new/db files:/data/db --replace").expect(0);
    appenders.acknowledged(5).await;
    assert_eq!(appenders.finish().await, Vec::<String>::new());
    assert_eq!(read(&node.http, "/").await, "db\nlog\n", "an old WAL would corrupt the new database");

    assert_eq!(request(&node.http, "PUT", "/later", "x").await.unwrap().status, 200);
    run("import files LOCAL/files.tar.gz").expect(9);
    assert!(run("import files LOCAL/db --replace").expect(1).err.contains("not a complete tar archive"));
    run("import files LOCAL/files.tar.gz --replace").expect(0);
    assert_eq!(read(&node.http, "/").await, "db\ndb-wal\nlog\n");
    run("cp files:/ LOCAL/all --stop").expect(0);
    assert!(fs::read_to_string(local.join("all/data/db")).unwrap() == large);
    assert_eq!(fs::read_dir(local.join("all")).unwrap().count(), 1);
    check_that_only_mounted_directories_are_filled(&node);
    let mounts = app("resources: {queue: {wait: 25s}}").replace("{data: /data}", "{data: /data, media: /media, other: /app/other}");
    node.apply_with_permissions(&mounts).expect(0);
    assert!(run("cp LOCAL/db files:/app/other").expect(64).err.contains("/app/other is files:/other"));
    check_that_only_named_files_are_replaced(&node, &local).await;
    check_that_a_download_keeps_local_files(&node);
    check_that_journals_follow_an_encrypted_database(&node);

    // Its bytes fit into the default of 64Mi, but its blocks do not.
    fs::File::create(local.join("huge")).unwrap().set_len(60 << 20).unwrap();
    let transfers = || node.run("audit").expect(0).out.matches("volume/").count();
    let before = transfers();
    assert!(run("cp LOCAL/huge files:/data").expect(1).err.contains("E0432"));
    assert!(before > 1 && transfers() == before, "the app was stopped for an upload that cannot fit");
}

fn check_that_only_mounted_directories_are_filled(node: &Node) {
    let directory = node.write("docker/_data/db", "").ancestors().nth(2).unwrap().to_owned();
    assert!(Command::new("tar").args(["czf", "b.tgz", "_data"]).current_dir(directory).status().unwrap().success());
    for words in ["import files docker/b.tgz", "cp docker/_data files:/"] {
        assert!(node.run(&format!("volume {words}")).expect(64).err.contains("files:/_data: `volume.paths` mounts only `data`"), "{words}");
    }
}

/// The Volume has `/data/travel`, `/data/travel-journal` and `/media/picture`.
fn check_that_a_download_keeps_local_files(node: &Node) {
    let copy = |words: &str, exit| node.run(&format!("volume cp {words}")).expect(exit).err;
    let sources = ["project/files/models.py", "project/data/fixture", "project/picture/2026.csv"].map(|path| node.write(path, "mine"));
    for (words, expected) in [
        ("files:/ project", "would delete project/files/models.py"),
        ("files:/ project --replace", "would delete project/files/models.py"),
        ("files:/data/. project --replace", "would delete project/data/fixture and 2 other files"),
        ("files:/data project", "add --replace, which deletes project/data/fixture"),
        ("files:/media/picture project --replace", "project/picture is a directory, and cannot be replaced by a file"),
        ("files:/data project/data/fixture --replace", "is a file, and cannot be replaced by a directory"),
        ("project/data files:/data/travel --replace", "files:/data/travel is a file, and cannot be replaced by a directory"),
    ] {
        let said = copy(words, 9);
        assert!(said.contains(expected), "{words}: {said}");
    }
    assert!(sources.iter().all(|path| path.exists()));
    copy("project/picture files:/data/", 0);
    let file = node.write("project/one/picture", "");
    assert!(copy("project/one/picture files:/data --replace", 9).contains("is a directory, and cannot be replaced by a file"));
    copy("files:/media/. project/one", 9);
    copy("files:/media/. project/one --replace", 0);
    assert_eq!(fs::read_to_string(file).unwrap(), "not a database");
    copy("files:/data project --replace", 0);
    assert!(!sources[1].exists());
}

fn check_that_journals_follow_an_encrypted_database(node: &Node) {
    let copy = |words: &str| node.run(&format!("volume cp {words}")).expect(0);
    let database = node.write("cipher/s.db", "a random salt");
    let (wal, copied_wal) = (database.with_file_name("s.db-wal"), database.with_file_name("got.db-wal"));
    fs::write(&wal, b"\x37\x7f\x06\x82 twelve rows").unwrap();
    assert!(copy("cipher/s.db files:/data").out.starts_with("copied 2 files"));
    copy("files:/data/s.db cipher/got.db");
    assert_eq!(fs::read(&copied_wal).unwrap(), fs::read(&wal).unwrap());
    fs::remove_file(wal).unwrap();
    copy("cipher/s.db files:/data --replace");
    copy("files:/data/s.db cipher/got.db --replace");
    assert!(!copied_wal.exists(), "an old WAL would corrupt the new database");
    assert!(copy("files:/data/travel cipher").err.contains("files:/data/travel-journal was not copied"));
    node.write("cipher/plain.db", "SQLite format 3\0\x10\0\x02\x02");
    assert!(copy("cipher/plain.db files:/data").err.contains("PRAGMA journal_mode=DELETE"));
}

async fn check_that_only_named_files_are_replaced(node: &Node, local: &Path) {
    let run = |words: &str| node.run(&format!("volume {}", words.replace("LOCAL", local.to_str().unwrap()))).expect(0);
    for name in ["data/travel", "data/travel-journal", "down/travel-journal", "media/picture"] {
        node.write(&format!("local/{name}"), "not a database");
    }
    assert!(run("cp LOCAL/data files:/data --replace").out.ends_with("to files:/data\n"));
    assert!(run("cp LOCAL/media/. files:/other").out.ends_with("to files:/other\n"));
    node.write("local/part/data/new", "");
    for words in ["media/. files:/data", "media/./ files:/data", "part/data/. files:/"] {
        let refused = node.run(&format!("volume cp {}/{words} --replace", local.display())).expect(9);
        assert!(refused.err.contains("which the source does not have"), "{words}");
    }
    run("cp LOCAL/media/. files:/other --replace").expect(0);
    for contents in ["not a database", ""] {
        node.write("local/data/travel", contents);
        fs::set_permissions(node.write("local/down/travel", "private"), fs::Permissions::from_mode(0o600)).unwrap();
        assert!(run("cp LOCAL/data/travel files:/data --replace").out.starts_with("copied 1 file"));
        run("cp files:/data/travel LOCAL/down --replace");
        assert!(local.join("down/travel-journal").exists());
        assert_eq!(local.join("down/travel").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    assert!(Command::new("tar").args(["cf", "media.tar", "media"]).current_dir(local).status().unwrap().success());
    assert!(run("import files LOCAL/media.tar --replace").err.contains("kept files:/data"));
    assert_eq!(read(&node.http, "/").await, "travel\ntravel-journal\n");
}
