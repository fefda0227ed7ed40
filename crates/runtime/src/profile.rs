//! Counts the stacks of a component's guests while someone profiles it.
//!
//! The host sees only the interpreter of JavaScript and Python, so these also sample themselves. While a profile is recorded, the
//! resolution of their monotonic clock tells them how many samples are due. They answer with one write to standard error:
//! `ESC _shoal-stack SAMPLES`, a line for each function from the innermost on, and `ESC \`.

use std::{
    collections::HashMap,
    fmt::{self, Write as _},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use antidote::Mutex;
use model::id::RevisionNumber;
use wasmtime::WasmBacktrace;

use crate::limits::{BACKTRACE_FRAMES_MAX, FUNCTION_NAME_BYTES_MAX, MANGLED_NAME_BYTES_MAX, PROFILES_MAX, SAMPLES_DUE_MAX};

const PREFIX: &[u8] = b"\x1b_shoal-stack ";
const SUFFIX: &[u8] = b"\x1b\\";

/// The resolution in nanoseconds while no sample is due. No real clock has one between this and 1 µs.
const PROFILING_RESOLUTION: u64 = 500;

/// Stands for the functions that a full profile has no room for.
const OMITTED: &str = "(omitted)";

/// What a stack or a function costs beyond its text.
const ENTRY_BYTES: usize = 32;

/// Where a guest was.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Stack {
    /// The revision of the guest.
    pub revision: RevisionNumber,
    /// Whether an interpreter has reported it. The host samples the same time in the functions of that interpreter.
    pub is_script: bool,
    /// The outermost function first. Names are bounded, and have no control characters.
    pub functions: Vec<String>,
}

impl Stack {
    pub(crate) fn of_backtrace(revision: RevisionNumber, backtrace: &WasmBacktrace) -> Self {
        let functions = backtrace.frames().iter().rev().map(|frame| match frame.func_name() {
            Some(name) if name.len() <= MANGLED_NAME_BYTES_MAX => bounded(format_args!("{:#}", rustc_demangle::demangle(name))),
            Some(name) => bounded(name),
            None => format!("wasm-function[{}]", frame.func_index()),
        });
        Self { revision, is_script: false, functions: functions.collect() }
    }

    /// The stack and the number of samples in the text of a mark.
    pub(crate) fn of_mark(revision: RevisionNumber, text: &str) -> Option<(Self, u64)> {
        let mut lines = text.lines();
        let samples = lines.next()?.parse::<u64>().ok()?.min(SAMPLES_DUE_MAX);
        let mut functions: Vec<_> = lines.take(BACKTRACE_FRAMES_MAX).map(bounded).collect();
        functions.reverse();
        Some((Self { revision, is_script: true, functions }, samples))
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.functions.iter().map(|name| ENTRY_BYTES + name.len()).sum::<usize>()
    }
}

/// The content of a mark. `None` unless the whole of `write` is one.
pub(crate) fn mark_content(write: &[u8]) -> Option<&[u8]> {
    write.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)
}

pub(crate) fn resolution_for(samples_due: u64) -> u64 {
    PROFILING_RESOLUTION + samples_due.min(SAMPLES_DUE_MAX)
}

/// Stops formatting at the limit, because a short mangled name can expand to a megabyte.
fn bounded(name: impl fmt::Display) -> String {
    struct Name(String);
    impl fmt::Write for Name {
        fn write_str(&mut self, part: &str) -> fmt::Result {
            let fitting = &part[..part.floor_char_boundary(FUNCTION_NAME_BYTES_MAX - self.0.len())];
            self.0.extend(fitting.chars().map(|character| if character.is_control() { '?' } else { character }));
            if fitting.len() == part.len() { Ok(()) } else { Err(fmt::Error) }
        }
    }
    let mut text = Name(String::new());
    if write!(text, "{name}").is_err() {
        text.0.push('…');
    }
    text.0
}

/// The samples of one profile.
#[derive(Debug)]
struct Counts {
    samples: HashMap<Stack, u64>,
    bytes: usize,
    bytes_max: usize,
}

impl Counts {
    /// No sample is lost: a new stack that does not fit loses its callers, and then its function.
    fn add(&mut self, stack: &Stack, samples: u64) {
        if self.add_within(stack, samples, self.bytes_max / 4 * 3) {
            return;
        }
        let mut short = Stack { functions: vec![OMITTED.to_owned()], ..*stack };
        short.functions.extend(stack.functions.last().cloned());
        if !self.add_within(&short, samples, self.bytes_max) {
            short.functions.truncate(1);
            self.add_within(&short, samples, usize::MAX);
        }
    }

    fn add_within(&mut self, stack: &Stack, samples: u64, bytes_max: usize) -> bool {
        if let Some(count) = self.samples.get_mut(stack) {
            *count += samples;
        } else if self.bytes + stack.bytes() <= bytes_max {
            self.bytes += stack.bytes();
            self.samples.insert(stack.clone(), samples);
        } else {
            return false;
        }
        true
    }
}

/// The profiles that are being recorded of one component.
#[derive(Debug, Default)]
pub(crate) struct Profiles {
    is_active: AtomicBool,
    recordings: Mutex<Vec<Arc<Mutex<Counts>>>>,
}

/// Receives samples until it is dropped.
pub(crate) struct Recording<'a> {
    profiles: &'a Profiles,
    counts: Arc<Mutex<Counts>>,
}

impl Profiles {
    /// `None` if too many are being recorded.
    pub(crate) fn record(&self, bytes_max: usize) -> Option<Recording<'_>> {
        let mut recordings = self.recordings.lock();
        if recordings.len() >= PROFILES_MAX {
            return None;
        }
        let counts = Arc::new(Mutex::new(Counts { samples: HashMap::new(), bytes: 0, bytes_max }));
        recordings.push(Arc::clone(&counts));
        self.is_active.store(true, Relaxed);
        Some(Recording { profiles: self, counts })
    }

    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Relaxed)
    }

    pub(crate) fn add(&self, stack: &Stack, samples: u64) {
        if samples > 0 && !stack.functions.is_empty() {
            self.recordings.lock().iter().for_each(|counts| counts.lock().add(stack, samples));
        }
    }
}

impl Recording<'_> {
    pub(crate) fn finish(self) -> HashMap<Stack, u64> {
        std::mem::take(&mut self.counts.lock().samples)
    }
}

impl Drop for Recording<'_> {
    fn drop(&mut self) {
        let mut recordings = self.profiles.recordings.lock();
        recordings.retain(|counts| !Arc::ptr_eq(counts, &self.counts));
        self.profiles.is_active.store(!recordings.is_empty(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Option<(Stack, u64)> {
        Stack::of_mark(RevisionNumber(1), text)
    }

    #[test]
    fn a_mark_of_a_guest_is_bounded() {
        let (stack, samples) = parse("2\ninner\nout\x1b[2Jer").unwrap();
        assert_eq!((stack.functions.join(";").as_str(), samples), ("out?[2Jer;inner", 2));
        let (stack, samples) = parse(&format!("{}{}", u64::MAX, format!("\n{}", "é".repeat(999)).repeat(999))).unwrap();
        assert_eq!((stack.functions.len(), samples), (BACKTRACE_FRAMES_MAX, SAMPLES_DUE_MAX));
        assert_eq!(stack.functions[0], "é".repeat(FUNCTION_NAME_BYTES_MAX / 2) + "…");
        assert_eq!((parse("many\ninner"), mark_content(b"text \x1b_shoal-stack 1\ninner\x1b\\")), (None, None));
    }

    #[test]
    fn a_full_profile_keeps_the_number_of_samples() {
        let profiles = Profiles::default();
        let recording = profiles.record(2000).unwrap();
        (0..100).for_each(|number| profiles.add(&parse(&format!("1\nfunction{number}\nmain")).unwrap().0, 1));
        let samples = recording.finish();
        assert_eq!(samples.values().sum::<u64>(), 100);
        assert!(samples.keys().map(Stack::bytes).sum::<usize>() < 2100);
        let has = |functions: &str| samples.keys().any(|stack| stack.functions.join(";") == functions);
        assert!(has("main;function0") && has("(omitted);function15") && has("(omitted)"), "{samples:?}");
    }

    #[test]
    fn a_component_is_sampled_until_its_last_profile_ends() {
        let profiles = Profiles::default();
        let mut recordings: Vec<_> = std::iter::from_fn(|| profiles.record(0)).collect();
        assert_eq!(recordings.len(), PROFILES_MAX);
        recordings.truncate(1);
        assert!(profiles.is_active());
        recordings.clear();
        assert!(!profiles.is_active());
    }
}
