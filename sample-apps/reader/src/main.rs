//! hello plus files: `?read=PATH` returns a file of the manifest, `?list=PATH` the names in a directory. For tests, `?write=PATH` tries to write,
//! `?open=PATH` opens a file as often as possible, `?start=PATH` shows its first 16 bytes, and `?env=NAME` a variable.

use std::{
    fs::{self, File},
    io::Read as _,
};

use wstd::http::{Body, Error, Request, Response, StatusCode};

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let query = request.uri().query().unwrap_or_default();
    let done = match query.split_once('=') {
        Some(("read", path)) => fs::read(path),
        Some(("list", path)) => list(path).map(|names| names.join("\n").into_bytes()),
        Some(("write", path)) => write(path).map(|()| b"written".to_vec()),
        Some(("start", path)) => start(path).map(|bytes| format!("{bytes:?}").into_bytes()),
        Some(("env", name)) => Ok(std::env::var(name).unwrap_or_default().into_bytes()),
        Some(("open", path)) => Ok(open(path).into_bytes()),
        _ => return answer(StatusCode::BAD_REQUEST, b"add ?read=/path\n".to_vec()),
    };
    match done {
        Ok(bytes) => answer(StatusCode::OK, bytes),
        Err(error) => answer(StatusCode::NOT_FOUND, format!("{error}\n").into_bytes()),
    }
}

fn start(path: &str) -> std::io::Result<[u8; 16]> {
    let mut bytes = [0; 16];
    File::open(path)?.read_exact(&mut bytes).map(|()| bytes)
}

fn list(path: &str) -> std::io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(path)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

/// Tries all operations that change files; returns the first success.
fn write(path: &str) -> std::io::Result<()> {
    let beside = format!("{path}.new");
    fs::write(path, "changed")
        .or_else(|_| fs::write(&beside, "new"))
        .or_else(|_| fs::create_dir(&beside))
        .or_else(|_| fs::rename(path, &beside))
        .or_else(|_| fs::hard_link(path, &beside))
        .or_else(|_| File::open(path)?.set_len(0))
        .or_else(|_| fs::remove_file(path))
}

/// The number of successful opens, and the error that ended them.
fn open(path: &str) -> String {
    let mut files = Vec::new();
    loop {
        match File::open(path) {
            Ok(file) => files.push(file),
            Err(error) => return format!("{} {error}", files.len()),
        }
    }
}

fn answer(status: StatusCode, bytes: Vec<u8>) -> Result<Response<Body>, Error> {
    Ok(Response::builder().status(status).body(bytes.into())?)
}
