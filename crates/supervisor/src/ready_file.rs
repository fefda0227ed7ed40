//! The ready file, with the addresses of a node. Written when the node is ready or degraded, and again when a degraded
//! node is ready; removed by the next start.

use std::{fs, io, path::Path};

use super::options::ReadyInfo;

/// Writes `ready` as JSON to `path` with mode 0600, by a temporary file and a rename.
pub fn write(path: &Path, ready: &ReadyInfo) -> io::Result<()> {
    let mut text = serde_json::to_vec(ready)?;
    text.push(b'\n');
    atomic_file::write(path, &text)
}

/// Removes the file at `path`, if there is one.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn ready_file_is_complete_and_private() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ready.json");
        let ready = ReadyInfo {
            api: Some("http://127.0.0.1:7070".into()),
            http: Some("http://127.0.0.1:8080".into()),
            https: Some("https://127.0.0.1:8443".into()),
            peer: Some("10.0.0.1:7071".into()),
            node: "one".into(),
            api_socket: Some("/data/api.sock".into()),
            ..ReadyInfo::default()
        };
        write(&path, &ready).unwrap();
        expect_test::expect![[r#"
            {"api":"http://127.0.0.1:7070","http":"http://127.0.0.1:8080","https":"https://127.0.0.1:8443","peer":"10.0.0.1:7071","node":"one","apiSocket":"/data/api.sock"}
        "#]]
        .assert_eq(&fs::read_to_string(&path).unwrap());
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        write(&path, &ready).expect("a later start replaces it");
        remove(&path).expect("removed");
        remove(&path).expect("it is gone already");
        assert!(!path.exists());
    }
}
