//! Settings, clock, output and files.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read, Seek, SeekFrom, Write},
    time::UNIX_EPOCH,
};

use rquickjs::convert::List;
use wasip3::{cli, clocks::monotonic_clock, random::random};

use crate::binding::{Bytes, Input, Object, export};

pub fn install(host: &Object) {
    export!(host, environment() { cli::environment::get_environment().into_iter().map(List).collect::<Vec<_>>() });
    export!(host, commandLine() { cli::environment::get_arguments() });
    export!(host, exit(code: u8) { cli::exit::exit_with_code(code) });
    export!(host, now() { monotonic_clock::now() as f64 / 1e6 });
    export!(host, random() { (random::get_random_u64() >> 11) as f64 / (1_u64 << 53) as f64 });
    export!(host, memoryBytes() { (core::arch::wasm32::memory_size(0) << 16) as f64 });
    export!(host, print(descriptor: u8, bytes: Input) {
        let mut output: Box<dyn Write> = if descriptor == 1 { Box::new(io::stdout()) } else { Box::new(io::stderr()) };
        output.write_all(&bytes).and_then(|()| output.flush())?
    });
    export!(host, readFile(path: String, start: f64, length: f64) { Bytes(read(&path, start as u64, length as u64).map_err(coded)?) });
    export!(host, stat(path: String) {
        let found = fs::metadata(path).map_err(coded)?;
        List((found.is_dir(), found.len() as f64, found.modified()?.duration_since(UNIX_EPOCH)?.as_millis() as f64))
    });
    export!(host, readDirectory(path: String) {
        let entries = fs::read_dir(path).map_err(coded)?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect::<io::Result<Vec<_>>>()?
    });
}

fn read(path: &str, start: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let found = file.metadata()?;
    if found.is_dir() {
        return Err(ErrorKind::IsADirectory.into());
    }
    let mut bytes = Vec::with_capacity(found.len().min(length) as usize);
    file.seek(SeekFrom::Start(start))?;
    file.take(length).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn coded(error: io::Error) -> String {
    match error.kind() {
        ErrorKind::NotFound => "ENOENT: no such file or directory".to_owned(),
        ErrorKind::IsADirectory => "EISDIR: illegal operation on a directory".to_owned(),
        ErrorKind::NotADirectory => "ENOTDIR: not a directory".to_owned(),
        ErrorKind::InvalidFilename => "ENAMETOOLONG: name too long".to_owned(),
        _ => format!("EIO: {error}"),
    }
}
