//! Replaces control characters in text for a terminal. Never used for JSON and YAML, which must be exact. Pure.

/// Replaces control characters and bidirectional overrides.
pub fn sanitize(text: &str) -> String {
    let obeyed = |character: char| match character {
        '\n' | '\t' => false,
        '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => true,
        other => other.is_control(),
    };
    text.replace("\r\n", "\n").trim_end_matches('\r').replace(obeyed, "\u{fffd}")
}

/// The text on one line, because additional lines could imitate other output.
pub fn sanitize_line(text: &str) -> String {
    sanitize(text).replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_control_characters() {
        assert_eq!(sanitize("a\u{9b}b\u{202e}c\x1b[2J\td\r\ne\rf\r"), "a\u{fffd}b\u{fffd}c\u{fffd}[2J\td\ne\u{fffd}f");
        assert_eq!(sanitize_line("a\nb\x07"), "a\\nb\u{fffd}");
    }
}
