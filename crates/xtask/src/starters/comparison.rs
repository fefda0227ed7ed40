//! Sends the same requests to Shoal and to a native server, and opens the same pages in Chromium.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};

use super::catalog::Starter;

/// A longer word of letters and digits is taken for a random token or a time.
const WORD_LENGTH_MAX: usize = 31;

const CHROMIUM_FLAGS: [&str; 11] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP *.localhost 127.0.0.1, MAP * ~NOTFOUND",
    "--enable-logging=stderr",
    "--dump-dom",
];

/// One of the two servers.
pub struct Side {
    /// `NAME.localhost:PORT`
    pub authority: String,
    /// For its cookies and its browser profile.
    pub directory: PathBuf,
}

#[derive(Default)]
pub struct Tally {
    pub equal: usize,
    pub all: usize,
}

impl Tally {
    fn add(&mut self, what: &str, [own, native]: &[String; 2]) {
        self.all += 1;
        let Some(at) = own.lines().chain([""]).zip(native.lines().chain([""])).position(|(one, other)| one != other) else {
            return self.equal += 1;
        };
        let [own, native] = [own, native].map(|text| text.lines().nth(at).unwrap_or_default());
        let common = own.chars().zip(native.chars()).take_while(|(one, other)| one == other).count().saturating_sub(40);
        let [own, native] = [own, native].map(|line| line.chars().skip(common).take(200).collect::<String>());
        eprintln!("  {what} differs in line {}:\n    Shoal:  {own}\n    native: {native}", at + 1);
    }
}

/// The requests of `starter`, and then the files that its pages refer to.
pub fn responses(starter: &Starter, sides: [&Side; 2]) -> Result<Tally> {
    let (mut tally, mut assets) = (Tally::default(), BTreeSet::new());
    for request in starter.requests {
        let answers = [sides[0].request(request)?, sides[1].request(request)?];
        assets.extend(assets_in(&answers[1]));
        tally.add(&request.join(" "), &answers);
    }
    for path in assets {
        tally.add(&path, &[sides[0].request(&[&path])?, sides[1].request(&[&path])?]);
    }
    Ok(tally)
}

pub fn pages(starter: &Starter, sides: [&Side; 2]) -> Result<Tally> {
    let mut tally = Tally::default();
    for path in starter.pages {
        tally.add(&format!("the page {path}"), &[sides[0].open(path)?, sides[1].open(path)?]);
    }
    Ok(tally)
}

impl Side {
    /// The body, followed by the status, the content type and the target of a redirect.
    fn request(&self, request: &[&str]) -> Result<String> {
        let (path, arguments) = request.split_first().context("a request has a path")?;
        let cookies = self.directory.join("cookies");
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--noproxy", "*", "--max-time", "60", "--header", "Accept: text/html,*/*"]);
        curl.args(["--write-out", "\n%{http_code} %{content_type} %{redirect_url}", "--cookie"])
            .arg(&cookies)
            .arg("--cookie-jar")
            .arg(&cookies);
        curl.arg("--header").arg(format!("Origin: http://{}", self.authority)).args(arguments);
        // The other headers of a response belong to its server.
        curl.args(arguments.contains(&"--head").then_some(["--output", "/dev/null"]).into_iter().flatten());
        let output = curl.arg(format!("http://{}{path}", self.authority)).output().context("starting curl")?;
        Ok(self.normalized(&String::from_utf8_lossy(&[output.stdout, output.stderr].concat())))
    }

    /// The document after its scripts have run, and the messages in the console.
    fn open(&self, path: &str) -> Result<String> {
        let mut chromium = Command::new("chromium");
        // Chromium refuses to start its sandbox as root.
        chromium.args(CHROMIUM_FLAGS).args(is_root().then_some("--no-sandbox")).arg("--virtual-time-budget=3000");
        chromium.arg(format!("--user-data-dir={}", self.directory.join("chromium").display()));
        let output = chromium.arg(format!("http://{}{path}", self.authority)).output().context("starting chromium")?;
        let [document, log] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(document.contains("<body"), "Chromium shows no page for {path}: {log}");
        let console = log.lines().filter(|line| line.contains(":CONSOLE")).filter_map(|line| Some(line.split_once("] ")?.1));
        Ok(self.normalized(&document.lines().chain(console).collect::<Vec<_>>().join("\n")))
    }

    fn normalized(&self, text: &str) -> String {
        without_tokens(&text.replace(&self.authority, "HOST"))
    }
}

fn is_root() -> bool {
    std::fs::metadata(Path::new("/proc/self")).is_ok_and(|own| std::os::unix::fs::MetadataExt::uid(&own) == 0)
}

/// Replaces what differs between two responses of one server: tokens, and times in milliseconds.
fn without_tokens(text: &str) -> String {
    let is_token = |word: &str| word.len() > WORD_LENGTH_MAX || (word.len() == 13 && word.parse::<u64>().is_ok());
    let pieces = text.split_inclusive(|letter: char| !letter.is_ascii_alphanumeric());
    let replaced = pieces.map(|piece| {
        let word = piece.trim_end_matches(|letter: char| !letter.is_ascii_alphanumeric());
        if is_token(word) { piece.replacen(word, "TOKEN", 1) } else { piece.to_owned() }
    });
    replaced.collect()
}

/// The paths of the local scripts, styles and images in a page.
fn assets_in(page: &str) -> Vec<String> {
    let values = ["src=\"", "href=\""].into_iter().flat_map(|start| page.split(start).skip(1)).filter_map(|rest| rest.split('"').next());
    let is_asset = |path: &&str| !path.contains("//") && [".js", ".css", ".svg", ".png", ".webp"].iter().any(|end| path.ends_with(end));
    values.filter(is_asset).map(|path| format!("/{}", path.trim_start_matches(['.', '/']))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tokens_and_times_are_ignored() {
        let page = format!("<input value=\"{}\"> at 1767225600000, of 42 é", "a1".repeat(32));
        assert_eq!(without_tokens(&page), "<input value=\"TOKEN\"> at TOKEN, of 42 é");
    }

    #[test]
    fn local_files_of_a_page_are_found() {
        let page = r#"<link href="./a.css"><a href="/about"><script src="https://cdn.example/b.js"></script><img src="/c.png">"#;
        assert_eq!(assets_in(page), ["/c.png", "/a.css"]);
    }

    #[test]
    fn a_longer_answer_differs() {
        let mut tally = Tally::default();
        for (own, native) in [("a\nb", "a\nb"), ("a", "a\nb"), ("a\nc", "a\nb")] {
            tally.add("/", &[own, native].map(str::to_owned));
        }
        assert_eq!((tally.equal, tally.all), (1, 3));
    }
}
