//! The files that a directory never contributes to an artifact: the inputs of `apply`, and private keys. Whatever packs a directory asks
//! here, and adds such a file only if the manifest names the file itself.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Read as _,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use serde_json::Value;

/// Only this much of a file is examined. A larger file is neither a key nor a manifest, but may be a backup.
const EXAMINED_BYTES_MAX: u64 = 1 << 20;

/// How Shoal's backups, exported keys and tokens begin.
const OWN_SECRETS: [&str; 4] = ["SHOALBAK", "shoal-cluster-key-", "SHOAL1-", "shoal_"];

/// Pages and scripts quote keys as examples, and media have none.
const PUBLISHED_EXTENSIONS: [&str; 17] =
    ["avif", "css", "gif", "htm", "html", "ico", "jpeg", "jpg", "js", "map", "md", "mjs", "png", "svg", "wasm", "webp", "woff2"];

/// A device and an inode, which are the same under every link to a file.
type Identity = (u64, u64);

/// Decides which files stay on this machine.
#[derive(Debug, Default)]
pub struct PrivateFiles {
    inputs: BTreeSet<Identity>,
}

#[derive(Debug, PartialEq, Eq)]
enum Contents {
    /// With the `fromFile` of its values.
    Manifest(Vec<String>),
    Secret,
    Other,
}

impl PrivateFiles {
    /// `inputs` are what a command has read: manifests, overlays, variable files and the sources of values.
    pub fn new<'a>(inputs: impl IntoIterator<Item = &'a PathBuf>) -> Self {
        Self { inputs: inputs.into_iter().filter_map(|path| identity(path)).collect() }
    }

    /// Adds the files to which the output of this command is redirected, which change while it runs.
    pub fn with_own_output(mut self) -> Self {
        self.inputs.extend(["/dev/stdout", "/dev/stderr"].into_iter().filter_map(|path| identity(Path::new(path))));
        self
    }

    pub fn is_input(&self, path: &Path) -> bool {
        identity(path).is_some_and(|file| self.inputs.contains(&file))
    }

    /// Removes the private files from `files`, each a name and a local path, and returns their names. Manifests that the command has not
    /// read are private too, and so are the sources of their values.
    pub fn remove_from(&self, files: &mut Vec<(String, PathBuf)>) -> Vec<String> {
        let mut private = self.inputs.clone();
        for (_, path) in files.iter() {
            let sources = match examine(path) {
                Contents::Other => continue,
                Contents::Secret => Vec::new(),
                Contents::Manifest(sources) => sources,
            };
            private.extend(sources.iter().filter_map(|source| identity(&path.with_file_name("").join(source))).chain(identity(path)));
        }
        let removed = files.extract_if(.., |(_, path)| identity(path).is_some_and(|file| private.contains(&file)));
        removed.map(|(name, _)| name).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

/// The sources of the values of all manifests in `directory`. Secrets are often applied by a command of their own.
pub fn value_sources_in(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let sources = paths.filter(|path| may_be_manifest(path)).filter_map(|path| match examine(&path) {
        Contents::Manifest(sources) => Some(sources),
        Contents::Secret | Contents::Other => None,
    });
    sources.flatten().map(|source| directory.join(source)).collect()
}

fn identity(path: &Path) -> Option<Identity> {
    fs::metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

fn examine(path: &Path) -> Contents {
    if PUBLISHED_EXTENSIONS.contains(&extension(path).as_str()) || !path.is_file() {
        return Contents::Other;
    }
    let mut head = Vec::new();
    // Whoever packs the file reports that it cannot be read.
    let _ = File::open(path).and_then(|file| file.take(EXAMINED_BYTES_MAX).read_to_end(&mut head));
    classify(path, head)
}

fn extension(path: &Path) -> String {
    path.extension().unwrap_or_default().to_string_lossy().to_lowercase()
}

/// Includes the copies that editors leave, such as `app.yaml~`.
fn may_be_manifest(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    [".yaml", ".yml", ".json"].iter().any(|extension| name.contains(extension))
}

fn classify(path: &Path, bytes: Vec<u8>) -> Contents {
    // A key counts in any encoding, and also if the examined head ends within a character.
    let text = model::syntax::text::decode_lossy(&bytes);
    let json = serde_json::from_str::<Value>(&text).ok();
    if json.as_ref().is_some_and(|json| ["version", "index", "documents", "sources"].iter().all(|field| json.get(field).is_some())) {
        // A saved plan.
        return Contents::Secret;
    }
    let is_manifest = match &json {
        Some(json) => {
            [json, &json[0]].iter().any(|one| one["apiVersion"].as_str().is_some_and(|version| version.starts_with("shoal.dev/")))
        }
        None => text.contains("apiVersion") && text.contains("shoal.dev/v") || is_overlay(&text),
    };
    if (is_manifest && may_be_manifest(path)) || path.ends_with(crate::spin::MANIFEST) {
        return Contents::Manifest(text.split("fromFile").skip(1).filter_map(scalar_after_key).collect());
    }
    // A manifest may have a private name too, so this comes after its sources are known.
    // A presentation of Keynote is a ZIP archive named `.key`.
    let has_private_name = site::has_private_name(&path.to_string_lossy()) && !bytes.starts_with(b"PK\x03\x04");
    if has_private_name || OWN_SECRETS.iter().any(|start| is_own_secret(&bytes, start)) || is_der_key(&bytes) {
        return Contents::Secret;
    }
    if json.as_ref().is_some_and(has_json_key) || text.lines().any(begins_key) { Contents::Secret } else { Contents::Other }
}

/// An API token is a single word, which a text about `shoal_` is not.
fn is_own_secret(bytes: &[u8], start: &str) -> bool {
    bytes.starts_with(start.as_bytes()) && (start != "shoal_" || !bytes.trim_ascii().iter().any(u8::is_ascii_whitespace))
}

/// An overlay needs neither `apiVersion` nor `kind`.
fn is_overlay(text: &str) -> bool {
    let has_key = |key: &str| text.lines().any(|line| line.starts_with(key));
    has_key("spec:") && !has_key("apiVersion:") && (has_key("metadata:") || text.contains("components:") || text.contains("fromFile"))
}

/// A manifest with variables cannot be parsed without their values, so its text is searched.
fn scalar_after_key(text: &str) -> Option<String> {
    let value = text.trim_start_matches(['"', '\'', ' ']).strip_prefix(':')?.trim_start();
    let quoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.split(quote).next());
    Some(quoted.or_else(|| value.split([',', '}', '\n']).next()?.split(" #").next())?.trim().to_owned())
}

/// PEM, OpenSSH, OpenPGP, PuTTY and age.
fn begins_key(line: &str) -> bool {
    let line = line.trim_start();
    // In a file of settings, the key follows its name.
    let is_armored =
        line.split("-----BEGIN ").skip(1).filter_map(|rest| rest.split_once("-----")).any(|(label, _)| label.contains("PRIVATE KEY"));
    is_armored || line.starts_with("PuTTY-User-Key-File-") || line.starts_with("AGE-SECRET-KEY-1")
}

/// As in the ready file of a server. A text about tokens has no such word.
fn has_join_token(text: &str) -> bool {
    text.split(' ').filter_map(|word| word.strip_prefix("SHOAL1-")).any(|rest| rest.ends_with(|last: char| last.is_ascii_alphanumeric()))
}

/// The file of a service account, or a JSON Web Key with its private or symmetric part.
fn has_json_key(json: &Value) -> bool {
    match json {
        Value::String(text) => begins_key(text) || has_join_token(text),
        Value::Array(items) => items.iter().any(has_json_key),
        Value::Object(fields) => {
            (fields.contains_key("kty") && ["d", "k"].iter().any(|part| fields.contains_key(*part))) || fields.values().any(has_json_key)
        }
        _ => false,
    }
}

/// PKCS #1, PKCS #8 and SEC 1 are one sequence that fills the file and starts with the version 0 or 1. Certificates start otherwise.
fn is_der_key(bytes: &[u8]) -> bool {
    let (length, body) = match bytes {
        [0x30, 0x82, high, low, body @ ..] => (u16::from_be_bytes([*high, *low]), body),
        [0x30, 0x81, length, body @ ..] | [0x30, length, body @ ..] => (u16::from(*length), body),
        _ => return false,
    };
    usize::from(length) == body.len() && matches!(body, [2, 1, 0 | 1, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEM: &str = "-----BEGIN EC PRIVATE KEY-----\nMHc=\n-----END EC PRIVATE KEY-----\n";

    #[test]
    fn removes_inputs_manifests_their_sources_and_keys_but_no_page() {
        let secrets = "apiVersion: shoal.dev/v1\nkind: Secret\nspec: {data: {a: {fromFile: ./token}, b: {fromFile: \"my pin\"}}}";
        let files: [(&str, &[u8], bool); 31] = [
            ("b.backup", b"SHOALBAK\x00\xff", true),
            ("cluster-key", b"shoal-cluster-key-1 abc", true),
            ("formation.token", b"SHOAL1-f-abc", true),
            ("ci.token", b"shoal_abc_def\n", true),
            ("metrics.txt", b"shoal_apps 3\n", false),
            ("production.yaml", b"kind: App\nspec:\n  components: {}", true),
            ("prod.env.bak", b"A=1", true),
            ("env.production", b"A=1", true),
            ("config.toml", b"key = '''-----BEGIN PRIVATE KEY-----\nMHc=", true),
            ("tfplan", br#"{"version": 1, "index": 3, "documents": [], "sources": {}}"#, true),
            ("values.txt", b"read by this command", true),
            ("secrets.yaml", secrets.as_bytes(), true),
            ("app.yaml~", b"{apiVersion: shoal.dev/v1}", true),
            ("plan.json", br#"{"version": 1, "index": 3, "documents": [], "sources": {}}"#, true),
            ("token", b"a", true),
            ("my pin", b"b", true),
            ("prod.env", b"A=1", true),
            ("master.key", b"0123", true),
            ("id_ecdsa", PEM.as_bytes(), true),
            ("key.der", b"\x30\x05\x02\x01\x00\x30\x00", true),
            ("account.json", br#"{"private_key": "-----BEGIN PRIVATE KEY-----\nMHc="}"#, true),
            ("private.json", br#"{"keys": [{"kty": "EC", "x": "a", "d": "b"}]}"#, true),
            ("jwks.json", br#"{"keys": [{"kty": "EC", "x": "a"}]}"#, false),
            ("ca.pem", b"-----BEGIN CERTIFICATE-----\n", false),
            ("ca.der", b"\x30\x02\x30\x00", false),
            ("talk.key", b"PK\x03\x04", false),
            ("guide.html", PEM.as_bytes(), false),
            ("guide.txt", secrets.as_bytes(), false),
            ("search.json", br#"[{"text": "apiVersion: shoal.dev/v1"}]"#, false),
            ("openapi.yaml", b"openapi: 3.1.0", false),
            ("empty", b"", false),
        ];
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        files.iter().for_each(|(name, bytes, _)| fs::write(at(name), bytes).unwrap());
        std::os::unix::fs::symlink("values.txt", at("link.html")).unwrap();
        let mut listed = files.iter().map(|(name, ..)| *name).chain(["link.html"]).map(|name| (name.to_owned(), at(name))).collect();
        let removed = PrivateFiles::new([&at("values.txt")]).remove_from(&mut listed);
        for (name, _, is_private) in files.into_iter().chain([("link.html", &b""[..], true)]) {
            let is_kept = listed.iter().any(|(kept, _)| kept == name);
            assert_eq!((removed.iter().any(|removed| removed == name), is_kept), (is_private, !is_private), "{name}");
        }
        assert_eq!(value_sources_in(directory.path()), [at("./token"), at("my pin")]);
    }
}
