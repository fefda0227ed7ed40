//! hello plus a Volume: GET reads a file or lists a directory below `/data`, PUT replaces a file, POST appends, and DELETE removes.

use std::{
    fs::{self, OpenOptions},
    io::{self, ErrorKind, Write as _},
    path::Path,
};

use wstd::http::{Body, Error, Method, Request, Response, StatusCode};

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let (head, mut body) = request.into_parts();
    let path = format!("/data{}", head.uri.path());
    let (status, answer) = match serve(&head.method, Path::new(&path), body.contents().await?) {
        Ok(answer) => (StatusCode::OK, answer),
        Err(error) => (status_of(&error), format!("{error}\n").into_bytes()),
    };
    Ok(Response::builder().status(status).body(answer.into())?)
}

fn serve(method: &Method, path: &Path, body: &[u8]) -> io::Result<Vec<u8>> {
    match *method {
        Method::PUT => replace(path, body)?,
        Method::POST => OpenOptions::new().create(true).append(true).open(path)?.write_all(body)?,
        Method::DELETE if path.is_dir() => fs::remove_dir_all(path)?,
        Method::DELETE => fs::remove_file(path)?,
        _ if path.is_dir() => {
            let lines = fs::read_dir(path)?.map(|entry| Ok(format!("{}\n", entry?.file_name().display())));
            return lines.collect::<io::Result<String>>().map(String::into_bytes);
        }
        _ => return fs::read(path),
    }
    Ok(Vec::new())
}

/// A rename is atomic, so the file has its old or its new contents even if the machine fails.
fn replace(path: &Path, body: &[u8]) -> io::Result<()> {
    let temporary = "/data/.upload";
    fs::create_dir_all(path.parent().ok_or(ErrorKind::InvalidInput)?)?;
    let write = || {
        let mut file = fs::File::create(temporary)?;
        // This reports a full Volume as such. The C library reports every failed `write` as an I/O error.
        file.set_len(body.len() as u64)?;
        file.write_all(body)?;
        fs::rename(temporary, path)
    };
    write().inspect_err(|_| drop(fs::remove_file(temporary)))
}

fn status_of(error: &io::Error) -> StatusCode {
    match error.kind() {
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::StorageFull => StatusCode::INSUFFICIENT_STORAGE,
        _ => StatusCode::BAD_REQUEST,
    }
}
