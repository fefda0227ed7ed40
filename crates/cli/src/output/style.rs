//! Terminal styles. Control characters in the text are replaced, so that only these escape sequences reach the
//! terminal. Pure.

use super::sanitize::sanitize;

/// Styles by meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// Ready, done, added.
    Success,
    /// In progress, changed.
    Warning,
    /// Failed, removed.
    Error,
    /// Less important text.
    Dim,
    /// The subject of the output.
    Bold,
}

/// Wraps `text` in the escape sequences of `style` if `color` is set, and replaces control characters in it.
pub fn paint(color: bool, style: Style, text: &str) -> String {
    let code = match style {
        Style::Success => "32",
        Style::Warning => "33",
        Style::Error => "31",
        Style::Dim => "2",
        Style::Bold => "1",
    };
    let text = sanitize(text);
    if color && !text.is_empty() { format!("\x1b[{code}m{text}\x1b[0m") } else { text }
}
