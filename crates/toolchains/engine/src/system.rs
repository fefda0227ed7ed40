//! Settings, clock, output and files.

use std::{
    cell::RefCell,
    fs::{self, File},
    io::{self, ErrorKind, Read, Seek, SeekFrom},
    time::UNIX_EPOCH,
};

use rquickjs::convert::List;
use wasip2::{
    cli::{stderr::get_stderr, stdout::get_stdout},
    io::streams::OutputStream,
};
use wasip3::{cli, clocks::monotonic_clock, random::random};

use crate::{
    allocator,
    binding::{Bytes, Fallible, Input, Object, export},
};

/// The limit of `blocking-write-and-flush`.
pub const PRINT_BYTES_MAX: usize = 4096;

unsafe extern "C" {
    /// Closes the preopened directories. The C library opens them again on demand.
    safe fn __wasilibc_reset_preopens();
}

thread_local! {
    /// Standard output and standard error. The C library cannot reopen its own streams.
    static OUTPUTS: RefCell<[Option<OutputStream>; 2]> = RefCell::default();
}

pub fn install(host: &Object) {
    export!(host, environment() { cli::environment::get_environment().into_iter().map(List).collect::<Vec<_>>() });
    export!(host, commandLine() { cli::environment::get_arguments() });
    export!(host, exit(code: u8) { cli::exit::exit_with_code(code) });
    export!(host, now() { monotonic_clock::now() as f64 / 1e6 });
    export!(host, random() { (random::get_random_u64() >> 11) as f64 / (1_u64 << 53) as f64 });
    export!(host, memoryBytes() { memory_bytes() as f64 });
    export!(host, hasRoom(bytes: usize) { allocator::has_room(bytes) });
    export!(host, print(descriptor: u8, bytes: Input) { print(descriptor, &bytes)? });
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

pub fn memory_bytes() -> usize {
    core::arch::wasm32::memory_size(0) << 16
}

/// Closes the cached handles, which would be invalid in a copy of the memory.
pub fn close_handles() {
    OUTPUTS.take();
    __wasilibc_reset_preopens();
}

pub fn print(descriptor: u8, bytes: &[u8]) -> Fallible<()> {
    OUTPUTS.with_borrow_mut(|[output, errors]| {
        let stream = if descriptor == 1 { output.get_or_insert_with(get_stdout) } else { errors.get_or_insert_with(get_stderr) };
        Ok(bytes.chunks(PRINT_BYTES_MAX).try_for_each(|piece| stream.blocking_write_and_flush(piece))?)
    })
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
