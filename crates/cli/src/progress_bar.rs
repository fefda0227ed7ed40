//! The progress of long transfers on stderr: a bar on a terminal, periodic lines without one, and nothing with `-q`.

use std::{
    io::{self, Read, Write as _},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use indicatif::{BinaryBytes, HumanDuration, ProgressDrawTarget, ProgressStyle};

use crate::{output::sanitize::sanitize_line, terminal::Terminal};

/// The time between two lines of progress without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// The same for a build, which prints lines of its own.
pub const BUILD_LINE_INTERVAL: Duration = Duration::from_secs(30);

/// The message takes the room that is left, so that a long URL does not wrap the line.
const WITH_TOTAL: &str = "{wide_msg} [{bar:16}] {bytes}/{total_bytes}, {bytes_per_sec}, {eta} left";
const WITHOUT_TOTAL: &str = "{wide_msg} {bytes}, {bytes_per_sec}";

/// Appears with the first update, and is erased when its last clone is dropped.
#[derive(Clone)]
pub struct ProgressBar {
    bar: indicatif::ProgressBar,
    created: Instant,
    /// The number of the interval in which the last line was printed. `None` if it prints no lines.
    last_line: Option<Arc<AtomicU32>>,
}

struct Reader<R> {
    from: R,
    progress: ProgressBar,
}

impl ProgressBar {
    /// `label` names the transfer, such as `uploading app.wasm`.
    pub fn new(terminal: &Terminal, label: &str) -> Self {
        let style = ProgressStyle::with_template(WITHOUT_TOTAL).expect("a valid template");
        let bar = indicatif::ProgressBar::with_draw_target(None, ProgressDrawTarget::hidden());
        let bar = bar.with_style(style).with_message(sanitize_line(label).to_string());
        if terminal.live && !terminal.quiet {
            bar.set_draw_target(ProgressDrawTarget::stderr());
            terminal.print_above(&bar);
        }
        Self { bar, created: Instant::now(), last_line: (!terminal.live && !terminal.quiet).then(Arc::default) }
    }

    /// Shows that `done` bytes of `total` are transferred. A transfer may start again.
    pub fn set(&self, done: u64, total: Option<u64>) {
        if done < self.bar.position() || self.bar.position() == 0 {
            self.bar.reset();
        }
        // Some totals are estimates.
        total.into_iter().for_each(|total| self.set_total(total.max(done)));
        self.bar.set_position(done);
        if total == Some(done) { self.bar.finish_and_clear() } else { self.print_line_if_due() }
    }

    /// Counts what is read from `from`, and adds its `size` to the total.
    pub fn reader<R: Read>(&self, from: R, size: Option<u64>) -> impl Read + use<R> {
        size.into_iter().for_each(|size| self.set_total(self.bar.length().unwrap_or(0) + size));
        Reader { from, progress: self.clone() }
    }

    fn set_total(&self, total: u64) {
        if self.bar.length().is_none() {
            self.bar.set_style(ProgressStyle::with_template(WITH_TOTAL).expect("a valid template").progress_chars("=> "));
        }
        self.bar.set_length(total);
    }

    fn print_line_if_due(&self) {
        let interval = self.created.elapsed().div_duration_f64(LINE_INTERVAL) as u32;
        if self.last_line.as_ref().is_some_and(|last| last.swap(interval, Relaxed) < interval) {
            let _ = writeln!(io::stderr().lock(), "{}", self.line());
        }
    }

    fn line(&self) -> String {
        let (label, done, rate) = (self.bar.message(), BinaryBytes(self.bar.position()), BinaryBytes(self.bar.per_sec() as u64));
        match self.bar.length() {
            Some(total) => format!("{label}  {done}/{}, {rate}/s, {:#} left", BinaryBytes(total), HumanDuration(self.bar.eta())),
            None => format!("{label}  {done}, {rate}/s"),
        }
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(buffer)?;
        self.progress.bar.inc(count as u64);
        self.progress.print_line_if_due();
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_size_the_rate_and_the_remaining_time() {
        let progress = ProgressBar::new(&Terminal::detect(true), "uploading a.wasm");
        progress.set(2_048, None);
        assert!(progress.line().starts_with("uploading a.wasm  2.00 KiB, ") && progress.line().ends_with("B/s"), "{}", progress.line());
        progress.set(1_024, Some(4_096));
        assert!(progress.line().contains(" 1.00 KiB/4.00 KiB, ") && progress.line().ends_with(" left"), "{}", progress.line());
    }

    #[test]
    fn readers_add_up() {
        let progress = ProgressBar::new(&Terminal::detect(true), "restoring");
        for size in [3, 4] {
            io::copy(&mut progress.reader(io::repeat(0).take(size), Some(size + 1)), &mut io::sink()).expect("read");
        }
        assert_eq!((progress.bar.position(), progress.bar.length()), (7, Some(9)));
    }
}
