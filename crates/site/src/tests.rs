//! Sites from their files to their responses.

use std::io::{Read as _, Write as _};

use bytes::Bytes;
use http::{Request, Response};
use proptest::prelude::*;

use super::*;

fn artifact(files: &[(&str, &[u8])]) -> Vec<u8> {
    pack(&files.iter().map(|(path, bytes)| ((*path).to_owned(), bytes.to_vec())).collect::<Vec<_>>()).expect("a site")
}

/// A site whose files contain their paths.
fn site(paths: &[&str]) -> Site {
    Site::open(artifact(&paths.iter().map(|path| (*path, path.as_bytes())).collect::<Vec<_>>()).into()).expect("its own form")
}

/// `head` is a request line without the version, followed by header lines.
fn ask(server: &Server, head: &str) -> Response<Bytes> {
    let (method, uri) = head.lines().next().and_then(|line| line.split_once(' ')).expect("a request line");
    let headers = head.lines().filter_map(|line| line.split_once(": "));
    let request = headers.fold(Request::builder().method(method).uri(uri), |request, (name, value)| request.header(name, value));
    let request = request.body(()).expect("a request");
    let unslashed = request.headers().get("unslashed").and_then(|value| value.to_str().ok());
    server.answer(SiteRequest { method: request.method(), uri: request.uri(), headers: request.headers(), unslashed })
}

fn header<'a>(response: &'a Response<Bytes>, name: &str) -> &'a str {
    response.headers().get(name).map_or("", |value| value.to_str().expect("ASCII"))
}

#[test]
fn finds_files_directories_pages_and_the_fallback() {
    let files = ["index.html", "about.html", "guide/index.html", "cafe\u{301}.jpg", "a b.txt", "404.html", "app.html", "a-D8b4DHJx.js"];
    let earlier = vec![site(&["b-D8b4DHJx.js", "removed.js", "old.html"])];
    let (plain, single) = (Server::new(site(&files), earlier.clone(), None), Server::new(site(&files), earlier, Some("/app.html")));
    let check = |server: &Server, head: &str, status: u16, expected: &str| {
        let response = ask(server, head);
        let found = if response.status().is_redirection() { header(&response, "location").as_bytes() } else { response.body() };
        assert_eq!((response.status().as_u16(), &*String::from_utf8_lossy(found)), (status, expected), "{head}");
    };
    check(&plain, "GET /?x", 200, "index.html");
    check(&plain, "GET /?x=1\nunslashed: docs", 301, "./docs/?x=1");
    check(&plain, "GET /guide?x=1", 301, "./guide/?x=1");
    check(&plain, "GET //guide//", 200, "guide/index.html");
    check(&plain, "GET /about", 200, "about.html");
    check(&plain, "GET /about/", 302, "../about");
    check(&plain, "GET /caf%C3%A9.jpg", 200, "cafe\u{301}.jpg");
    check(&plain, "GET /cafe%CC%81.jpg", 200, "cafe\u{301}.jpg");
    check(&plain, "GET /a%20b.txt", 200, "a b.txt");
    check(&plain, "GET /b-D8b4DHJx.js", 200, "b-D8b4DHJx.js");
    for missing in ["/removed.js", "/old", "/%ff", "/../index.html", "/users/ada"] {
        check(&plain, &format!("GET {missing}"), 404, "404.html");
    }
    check(&plain, "POST /", 405, "405: this is a web site: only GET and HEAD are allowed\n");
    check(&single, "GET /users/ada", 200, "app.html");
    check(&single, "GET /users/ada.lovelace\naccept: text/html,*/*;q=0.8", 200, "app.html");
    check(&single, "GET /missing.js\naccept: */*", 404, "404.html");
    let caching = |path: &str| header(&ask(&plain, &format!("GET {path}")), "cache-control").to_owned();
    assert_eq!(
        [caching("/a-D8b4DHJx.js"), caching("/"), caching("/c-D8b4DHJx.js")],
        ["max-age=31536000, immutable", "no-cache", "no-cache"]
    );
}

#[test]
fn names_the_registered_types() {
    for (path, expected) in [
        ("INDEX.HTML", "text/html; charset=utf-8"),
        ("a.cjs", "text/javascript; charset=utf-8"),
        ("a.csv", "text/csv; charset=utf-8"),
        ("a.ics", "text/calendar; charset=utf-8"),
        ("a.vtt", "text/vtt; charset=utf-8"),
        ("a.xhtml", "application/xhtml+xml"),
        ("a.xsl", "application/xslt+xml"),
        ("a.webmanifest", "application/manifest+json"),
        ("a.atom", "application/atom+xml"),
        ("a.rss", "application/rss+xml"),
        ("a.wasm", "application/wasm"),
        ("a.zip", "application/zip"),
        ("a.js.gz", "application/gzip"),
        ("a.svg", "image/svg+xml"),
        ("a.avif", "image/avif"),
        ("a.ico", "image/x-icon"),
        ("a.woff2", "font/woff2"),
        ("a.ttf", "font/ttf"),
        ("a.wav", "audio/wav"),
        ("a.flac", "audio/flac"),
        ("a.mov", "video/quicktime"),
        ("a.m3u8", "application/vnd.apple.mpegurl"),
        (".well-known/apple-app-site-association", "application/json"),
        ("v1.2/LICENSE", "application/octet-stream"),
    ] {
        assert_eq!(media_type::of(path), expected, "{path}");
    }
}

#[test]
fn answers_conditions_and_ranges() {
    let server = Server::new(Site::open(artifact(&[("a", b"0123456789"), ("empty", b"")]).into()).expect("a site"), Vec::new(), None);
    let tag = header(&ask(&server, "GET /a"), "etag").to_owned();
    let check = |head: &str, status: u16, body: &str, range: &str| {
        let response = ask(&server, &head.replace("TAG", &tag));
        assert_eq!(
            (response.status().as_u16(), &response.body()[..], header(&response, "content-range")),
            (status, body.as_bytes(), range),
            "{head}"
        );
    };
    check("GET /a\nif-none-match: \"x\", W/TAG", 304, "", "");
    check("GET /a\nif-none-match: \"x\"\nif-match: TAG", 200, "0123456789", "");
    check("GET /a\nif-match: W/TAG\nrange: bytes=0-1", 412, "", "");
    check("GET /a\nrange: bytes=2-4\nif-range: TAG", 206, "234", "bytes 2-4/10");
    check("GET /a\nrange: bytes=-3", 206, "789", "bytes 7-9/10");
    check("GET /a\nrange: bytes=8-99999999999999999999999", 206, "89", "bytes 8-9/10");
    check("GET /a\nrange: bytes=10-", 416, "", "bytes */10");
    check("GET /empty\nrange: bytes=0-", 416, "", "bytes */0");
    for ignored in [
        "GET /a\nrange: bytes=2-4\nif-range: \"x\"",
        "GET /a\nrange: bytes=4-2",
        "GET /a\nrange: bytes=0-1,3-4",
        "HEAD /a\nrange: bytes=0-1",
    ] {
        check(ignored, 200, "0123456789", "");
    }
}

#[test]
fn sends_the_form_that_the_client_accepts() {
    let script: String = (0..400).map(|line| format!("console.log('line {line}');\n")).collect();
    let mut encoder = flate2::GzBuilder::new().comment("of the build").write(Vec::new(), flate2::Compression::fast());
    let given = encoder.write_all(script.as_bytes()).and_then(|()| encoder.finish()).expect("in memory");
    let other = script.replace("line", "row");
    let files: [(&str, &[u8]); 4] = [("a.js", script.as_bytes()), ("a.js.gz", &given), ("b.js", other.as_bytes()), ("b.js.gz", &given)];
    assert_eq!(artifact(&files), artifact(&[files[3], files[1], files[2], files[0]]), "the order of a directory does not count");
    let server = Server::new(Site::open(artifact(&files).into()).expect("a site"), Vec::new(), None);
    let check = |path: &str, accepted: &str, coding: &str, content: &str| {
        let response = ask(&server, &format!("GET {path}\naccept-encoding: {accepted}"));
        let (body, mut decoded) = (&response.body()[..], String::new());
        match coding {
            "br" => brotli::Decompressor::new(body, 4_096).read_to_string(&mut decoded),
            "gzip" => flate2::read::GzDecoder::new(body).read_to_string(&mut decoded),
            _ => (&*body).read_to_string(&mut decoded),
        }
        .expect("it decodes");
        assert_eq!((header(&response, "content-encoding"), header(&response, "vary"), &*decoded), (coding, "accept-encoding", content));
        response
    };
    let forms = [
        check("/a.js", "gzip, br", "br", &script),
        check("/a.js", "br;q=0.1, gzip", "gzip", &script),
        check("/a.js", "gzip;q=0", "", &script),
    ];
    assert_eq!(forms[1].body(), &given);
    assert_eq!(forms.iter().map(|form| header(form, "etag")).collect::<std::collections::BTreeSet<_>>().len(), 3);
    check("/b.js", "gzip", "gzip", &other);
    check("/a.js", "br\nrange: bytes=0-6", "", "console");
}

#[test]
fn holds_the_most_files_and_refuses_more() {
    let mut files: Vec<_> = (0..FILES_MAX).map(|number| (format!("pages/{number}.html"), Vec::new())).collect();
    let site = Site::open(pack(&files).expect("the most").into()).expect("a site");
    assert!(files.iter().step_by(997).all(|(path, _)| site.has_file(path)) && !site.has_file("pages"));
    files.push(("one-more".to_owned(), Vec::new()));
    assert_eq!(pack(&files), Err(PackError::TooManyFiles));
    let twice = ["caf\u{e9}", "cafe\u{301}"].map(|name| (name.to_owned(), Vec::new()));
    assert!(matches!(pack(&twice), Err(PackError::SameName(_))));
}

#[test]
fn refuses_every_damage_of_one_byte_and_every_truncation() {
    let whole = artifact(&[("index.html", b"page"), ("a/b", b"file")]);
    assert_eq!(Site::check(&whole), Ok(2));
    for at in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x40;
        assert!(Site::check(&damaged).is_err() && Site::check(&whole[..at]).is_err(), "byte {at}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::with_cases(2_000) })]

    /// A deployer can give any index a checksum that matches.
    #[test]
    fn an_index_that_opens_never_panics(changes in prop::collection::vec((14..114_usize, any::<u8>()), 1..4), range in "[0-9,-]{0,6}") {
        let mut bytes = artifact(&[("index.html", b"page"), ("a/b", b"file")]);
        changes.into_iter().for_each(|(at, byte)| bytes[at] = byte);
        if let Ok(site) = Site::open(bytes.into()) {
            let server = Server::new(site, Vec::new(), None);
            for path in ["/", "/a/b"] {
                let response = ask(&server, &format!("GET {path}\naccept-encoding: br\nrange: bytes={range}"));
                prop_assert!(!response.status().is_server_error());
            }
        }
    }
}

#[test]
fn a_file_that_exists_compressed_has_its_coding_unless_it_is_a_download() {
    for (path, kind, coding) in [
        ("Build/game.wasm.br", "application/wasm", "br"),
        ("Build/game.data.gz", "application/octet-stream", "gzip"),
        ("logo.svgz", "image/svg+xml", "gzip"),
        ("source.tar.gz", "application/gzip", ""),
    ] {
        let response = ask(&Server::new(site(&[path]), Vec::new(), None), &format!("GET /{path}"));
        assert_eq!([header(&response, "content-type"), header(&response, "content-encoding")], [kind, coding], "{path}");
    }
}

#[test]
fn a_withheld_page_answers_only_for_a_scope_without_files() {
    let server = Server::new(site(&["200.html", "about.html", "assets/a.js", "logins/a.js", "robots.txt"]), Vec::new(), None);
    for (scope, status) in [("/", 404), ("/assets", 404), ("/about", 404), ("/robots.txt", 404), ("/login", 200)] {
        assert_eq!(ask(&server, &format!("GET /missing\nx-shoal-no-fallback: {scope}")).status(), status, "{scope}");
    }
    let server = Server::new(site(&["404.html"]), Vec::new(), None);
    assert_eq!(ask(&server, "GET /missing\nx-shoal-no-404-page: /").body(), "404: there is no such page\n");
}

#[test]
fn serves_mounted_files_beside_packed_files() {
    let file = |name: &str| MountedFile { location: std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(name), sha256: [7; 32] };
    for (packed, home) in [(site(&["index.html"]), 200), (Site::empty(), 404)] {
        let mounted = [("team/index.html", file("Cargo.toml")), ("a-D8b4DHJx.js", file("Cargo.toml")), ("lost.txt", file("lost"))];
        let server = Server::new(packed.with_mounted(mounted), Vec::new(), Some("./x/..//team/index.html"));
        assert_eq!(ask(&server, "GET /team/\nrange: bytes=0-8").body(), "[package]");
        assert_eq!(header(&ask(&server, "GET /a-D8b4DHJx.js"), "cache-control"), "no-cache");
        for (head, status) in [
            ("GET /index.html", home),
            ("GET /team", 301),
            ("GET /team/7", 200),
            ("GET /team/7\nx-shoal-no-fallback: /team", 404),
            ("GET /lost.txt\nrange: bytes=0-1", 500),
        ] {
            assert_eq!(ask(&server, head).status(), status, "{head}");
        }
    }
}
