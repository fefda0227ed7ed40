//! Output streams: data goes to stdout, all messages to stderr; colors and live lines only on a terminal.

use std::{
    fmt::Display,
    io::{self, IsTerminal, Write},
    sync::atomic::{AtomicBool, Ordering},
};

use antidote::Mutex;
use indicatif::{ProgressBar, WeakProgressBar};

pub use crate::output::style::{Style, paint};
use crate::{failure::Exit, output::sanitize::sanitize_line};

pub struct Terminal {
    /// Colors on stdout.
    pub out_color: bool,
    /// Colors on stderr.
    pub err_color: bool,
    /// Whether stderr is a terminal, on which lines can be redrawn.
    pub live: bool,
    /// The width of stdout; none without a terminal, and then nothing is shortened.
    pub width: Option<usize>,
    /// Whether a user can answer a question.
    pub interactive: bool,
    /// `-q`: no hints and no progress.
    pub quiet: bool,
    live_line: Mutex<bool>,
    /// The progress bar that other output must not overwrite.
    bar: Mutex<WeakProgressBar>,
    /// Stdout is kept for one JSON document.
    is_diverted: AtomicBool,
}

impl std::fmt::Debug for Terminal {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Terminal").finish_non_exhaustive()
    }
}

impl Terminal {
    /// Respects `NO_COLOR` and `TERM=dumb`.
    pub fn detect(quiet: bool) -> Self {
        let set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let plain = set("NO_COLOR") || std::env::var("TERM").is_ok_and(|term| term == "dumb");
        let out = io::stdout().is_terminal();
        let err = io::stderr().is_terminal();
        Self {
            out_color: out && !plain,
            err_color: err && !plain,
            live: err && !plain,
            width: if out { terminal_size::terminal_size().map(|(width, _)| usize::from(width.0)) } else { None },
            interactive: io::stdin().is_terminal() && err,
            quiet,
            live_line: Mutex::new(false),
            bar: Mutex::default(),
            is_diverted: AtomicBool::new(false),
        }
    }

    /// Prints data to stdout with a line end. Exits silently when the reader closed the pipe (`| head`).
    pub fn print(&self, text: impl Display) {
        if let Err(exit) = self.try_print(text) {
            std::process::exit(exit as i32);
        }
    }

    /// As [`Self::print`], for commands that clean up.
    ///
    /// # Errors
    /// The exit code when stdout is closed.
    pub fn try_print(&self, text: impl Display) -> Result<(), Exit> {
        if self.is_diverted.load(Ordering::Relaxed) {
            self.eprint(text);
            return Ok(());
        }
        self.on_clear_line(|| writeln!(io::stdout(), "{text}").and_then(|()| io::stdout().flush()))
            .map_err(|error| self.output_failed(&error))
    }

    /// While `is_diverted`, [`Self::print`] writes to stderr.
    pub fn divert(&self, is_diverted: bool) {
        self.is_diverted.store(is_diverted, Ordering::Relaxed);
    }

    pub fn print_bytes(&self, bytes: &[u8]) {
        let mut out = io::stdout().lock();
        if let Err(error) = out.write_all(bytes).and_then(|()| out.flush()) {
            std::process::exit(self.output_failed(&error) as i32);
        }
    }

    /// The exit code when stdout cannot be written. A closed pipe is no error.
    pub fn output_failed(&self, error: &io::Error) -> Exit {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Exit::Done;
        }
        self.eprint(format!("{}: cannot write to stdout: {error}", self.err(Style::Error, "error")));
        Exit::Error
    }

    /// Prints to stderr, also with `-q`.
    pub fn eprint(&self, text: impl Display) {
        let _ = self.on_clear_line(|| writeln!(io::stderr().lock(), "{text}"));
    }

    /// Prints progress or a hint to stderr; `-q` suppresses it.
    pub fn hint(&self, text: impl Display) {
        if !self.quiet {
            self.eprint(text);
        }
    }

    /// A line that the next output overwrites. Only on a terminal.
    pub fn live(&self, text: &str) {
        if self.live && !self.quiet {
            let mut shown = self.live_line.lock();
            let _ = write!(io::stderr().lock(), "\r\x1b[K{}", sanitize_line(text)).and_then(|()| io::stderr().flush());
            *shown = true;
        }
    }

    /// Asks a yes-or-no question; everything except `y` and `yes` is no.
    pub fn confirm(&self, question: &str) -> bool {
        matches!(self.ask(&format!("{question} [y/N] ")).to_lowercase().as_str(), "y" | "yes")
    }

    /// Reads a trimmed answer; empty when stdin cannot be read.
    pub fn ask(&self, question: &str) -> String {
        self.on_clear_line(|| {
            let _ = write!(io::stderr().lock(), "{question}").and_then(|()| io::stderr().flush());
            let mut answer = String::new();
            if io::stdin().read_line(&mut answer).is_ok() { answer.trim().to_owned() } else { String::new() }
        })
    }

    pub fn out(&self, style: Style, text: &str) -> String {
        paint(self.out_color, style, text)
    }

    pub fn err(&self, style: Style, text: &str) -> String {
        paint(self.err_color, style, text)
    }

    /// While `bar` exists, other output appears above it.
    pub(crate) fn print_above(&self, bar: &ProgressBar) {
        self.clear_live_line();
        *self.bar.lock() = bar.downgrade();
    }

    fn on_clear_line<T>(&self, write: impl FnOnce() -> T) -> T {
        self.clear_live_line();
        let bar = self.bar.lock().upgrade();
        match bar.filter(|bar| bar.position() > 0) {
            Some(bar) => bar.suspend(write),
            None => write(),
        }
    }

    fn clear_live_line(&self) {
        let mut shown = self.live_line.lock();
        if std::mem::take(&mut *shown) {
            let _ = write!(io::stderr().lock(), "\r\x1b[K").and_then(|()| io::stderr().flush());
        }
    }
}
