//! Reads secret values from files, standard input or a prompt without echo. Values are never arguments and never
//! printed.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use data_encoding::BASE64;
use model::syntax::text;

use crate::{
    failure::{Exit, Failure, io_error_text},
    input::prompt_secret,
};

/// Servers accept 64 KiB of values. The limit keeps a wrong file from filling the memory.
const INPUT_BYTES_MAX: u64 = 1 << 20;

/// The requested keys by source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecretSources {
    /// Read from standard input.
    pub keys: Vec<String>,
    /// `KEY=FILE`; `-` is all of standard input.
    pub files: Vec<(String, PathBuf)>,
}

/// Base64 values by key.
pub type SecretData = BTreeMap<String, String>;

pub fn parse_key_and_file(text: &str) -> Result<(String, PathBuf), String> {
    match text.split_once('=') {
        Some((key, file)) if !key.is_empty() && !file.is_empty() => Ok((key.to_owned(), file.into())),
        _ => Err(format!("`{text}` is not KEY=FILE")),
    }
}

impl SecretSources {
    /// Checks that at least one key is given, none twice, that standard input is read once and that no argument
    /// contains a value.
    pub fn check(&self) -> Result<(), Failure> {
        if let Some((key, _)) = self.keys.iter().find_map(|key| key.split_once('=')) {
            let message = format!("the value of `{key}` must not be on the command line, where every process of this machine can read it");
            return Err(Failure::usage(
                message,
                format!("pipe it in: shoal secret set NAME {key} < FILE; and change the value, because it was exposed"),
            ));
        }
        let mut all: Vec<&String> = self.keys.iter().chain(self.files.iter().map(|(key, _)| key)).collect();
        if all.is_empty() {
            return Err(Failure::usage("no values were given", "shoal secret set NAME KEY < FILE, or --from-file KEY=FILE"));
        }
        all.sort();
        if let Some(twice) = all.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(Failure::usage(format!("the key `{}` is set twice", twice[0]), "name each key once"));
        }
        let readers = self.files.iter().filter(|(_, file)| is_stdin(file)).count() + usize::from(!self.keys.is_empty());
        if readers > 1 {
            return Err(Failure::usage("standard input is read for several values", "use files for all but one"));
        }
        Ok(())
    }

    /// Reads all values; prompts for them when `interactive`.
    pub fn read(&self, interactive: bool) -> Result<SecretData, Failure> {
        let mut values = SecretData::new();
        for (key, file) in &self.files {
            let bytes = if is_stdin(file) { read_stdin(key)? } else { read_file(file)? };
            if is_stdin(file) && bytes.is_empty() {
                return Err(empty_input());
            }
            values.insert(key.clone(), BASE64.encode(&bytes));
        }
        if self.keys.is_empty() {
            return Ok(values);
        }
        if interactive {
            for key in &self.keys {
                let line = prompt_secret::prompt(&format!("value of key {key}"))
                    .map_err(|error| read_failure(&format!("the value of `{key}`"), &error))?;
                values.insert(key.clone(), BASE64.encode(line.as_bytes()));
            }
        } else {
            values.extend(split_lines(&self.keys, &read_stdin("standard input")?)?);
        }
        Ok(values)
    }
}

/// One key takes all of `input` without the final line end; several keys take one line each.
fn split_lines(keys: &[String], input: &[u8]) -> Result<SecretData, Failure> {
    let line_end = if input.contains(&b'\n') { b'\n' } else { b'\r' };
    let input = input.strip_suffix(b"\n").unwrap_or(input);
    let input = input.strip_suffix(b"\r").unwrap_or(input);
    if input.is_empty() {
        return Err(empty_input());
    }
    if let [key] = keys {
        return Ok(SecretData::from([(key.clone(), BASE64.encode(input))]));
    }
    let lines: Vec<&[u8]> = input.split(|byte| *byte == line_end).map(|line| line.strip_suffix(b"\r").unwrap_or(line)).collect();
    if lines.len() != keys.len() {
        let message = format!("standard input has {} lines for {} keys", lines.len(), keys.len());
        return Err(Failure::usage(message, "write one line for each key, in the same order, or use --from-file KEY=FILE"));
    }
    Ok(keys.iter().cloned().zip(lines.into_iter().map(|line| BASE64.encode(line))).collect())
}

/// Empty input usually means that the command before the pipe failed.
fn empty_input() -> Failure {
    Failure::usage("standard input is empty: nothing was changed", "for an empty value use --from-file KEY=/dev/null")
}

fn read_stdin(what: &str) -> Result<Vec<u8>, Failure> {
    read_bounded(io::stdin().lock(), what)
}

fn read_file(path: &Path) -> Result<Vec<u8>, Failure> {
    let what = path.display().to_string();
    read_bounded(fs::File::open(path).map_err(|error| read_failure(&what, &error))?, &what)
}

fn read_bounded(from: impl io::Read, what: &str) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    from.take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| read_failure(what, &error))?;
    if bytes.len() as u64 > INPUT_BYTES_MAX {
        return Err(Failure::new(Exit::Error, format!("{what} is larger than 1 MiB"), "a secret holds passwords and keys, not files"));
    }
    // Components read a value only as text.
    let text = text::decode(bytes)
        .map_err(|error| Failure::new(Exit::Error, format!("{what}: {error}; nothing was changed"), error.help(what)))?;
    Ok(text.into_bytes())
}

fn read_failure(what: &str, error: &io::Error) -> Failure {
    let why = match error.kind() {
        io::ErrorKind::Interrupted => "interrupted".to_owned(),
        io::ErrorKind::UnexpectedEof => "the input ended".to_owned(),
        _ => io_error_text(error),
    };
    Failure::new(Exit::Error, format!("cannot read {what}: {why}; nothing was changed"), "")
}

fn is_stdin(file: &Path) -> bool {
    file == Path::new("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sources(keys: &[&str], files: &[&str]) -> SecretSources {
        let files = files.iter().map(|text| parse_key_and_file(text).expect("KEY=FILE")).collect();
        SecretSources { keys: keys.iter().map(|key| (*key).to_owned()).collect(), files }
    }

    #[test]
    fn rejects_conflicting_sources_before_reading() {
        let check = |keys: &[&str], files: &[&str], expected: Option<&str>| {
            let message = sources(keys, files).check().err().map(|failure| failure.render(false));
            assert_eq!(message.as_deref().and_then(|message| message.lines().next()), expected, "{keys:?} {files:?}");
        };
        check(&["password"], &["ca=ca.pem"], None);
        check(&[], &["all=-"], None);
        check(&[], &[], Some("error: no values were given"));
        check(&["a", "b", "a"], &[], Some("error: the key `a` is set twice"));
        check(&["a"], &["b=-"], Some("error: standard input is read for several values"));
        check(
            &["password=hunter2"],
            &[],
            Some("error: the value of `password` must not be on the command line, where every process of this machine can read it"),
        );
        let message = sources(&["password=hunter2"], &[]).check().expect_err("refused").render(false);
        assert!(!message.contains("hunter2"), "{message}");
    }

    #[test]
    fn splits_stdin_into_one_line_per_key() {
        let check = |keys: &[&str], input: &str, expected: Option<&[&str]>| {
            let keys: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
            let values = split_lines(&keys, input.as_bytes()).ok();
            let decoded =
                values.map(|values| keys.iter().map(|key| BASE64.decode(values[key].as_bytes()).expect("base64")).collect::<Vec<_>>());
            let expected = expected.map(|all| all.iter().map(|text| text.as_bytes().to_vec()).collect());
            assert_eq!(decoded, expected, "{keys:?} {input:?}");
        };
        check(&["a"], "one\n", Some(&["one"]));
        check(&["a"], "one\r\n", Some(&["one"]));
        check(&["a"], "two\nlines\n\n", Some(&["two\nlines\n"]));
        check(&["a"], "one\r", Some(&["one"]));
        check(&["a", "b"], "x\ry\r", Some(&["x", "y"]));
        check(&["a"], "", None);
        check(&["a"], "\n", None);
        check(&["b", "a"], "x\r\ny\n", Some(&["x", "y"]));
        check(&["a", "b"], "only one\n", None);
        check(&["a", "b"], "1\n2\n3\n", None);
    }

    #[test]
    fn reads_files_as_text_up_to_the_limit() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("key");
        for (saved, expected) in
            [(&b"pw\n"[..], Some("pw\n")), (b"\xef\xbb\xbfpw", Some("pw")), (b"\xff\xfep\0w\0", Some("pw")), (b"p\xe4ss", None)]
        {
            fs::write(&path, saved).expect("written");
            let read = SecretSources { keys: Vec::new(), files: vec![("k".to_owned(), path.clone())] }.read(false).ok();
            assert_eq!(read.map(|read| read["k"].clone()), expected.map(|text| BASE64.encode(text.as_bytes())), "{saved:?}");
        }
        fs::write(&path, vec![0; INPUT_BYTES_MAX as usize + 1]).expect("written");
        assert!(SecretSources { keys: Vec::new(), files: vec![("k".to_owned(), path)] }.read(false).is_err(), "too large");
        assert!(parse_key_and_file("nofile").is_err() && parse_key_and_file("=x").is_err() && parse_key_and_file("k=").is_err());
    }
}
