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

/// Keeps the colors of a guest's text if `color` is set, and replaces all other control characters.
pub fn sanitize_colors(text: &str, color: bool) -> String {
    let mut pieces = text.split('\x1b');
    let mut out = sanitize(pieces.next().unwrap_or_default());
    for piece in pieces {
        let parameters = piece.strip_prefix('[').and_then(|rest| rest.split_once('m'));
        match parameters.filter(|(codes, _)| codes.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b';' | b':'))) {
            Some((codes, rest)) => {
                if color {
                    out.push_str(&format!("\x1b[{codes}m"));
                }
                out.push_str(&sanitize(rest));
            }
            None => {
                out.push(char::REPLACEMENT_CHARACTER);
                out.push_str(&sanitize(piece));
            }
        }
    }
    if out.contains('\x1b') {
        out.push_str("\x1b[0m");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_control_characters() {
        assert_eq!(sanitize("a\u{9b}b\u{202e}c\x1b[2J\td\r\ne\rf\r"), "a\u{fffd}b\u{fffd}c\u{fffd}[2J\td\ne\u{fffd}f");
        assert_eq!(sanitize_line("a\nb\x07"), "a\\nb\u{fffd}");
        assert_eq!(sanitize_colors("\x1b[31m500\x1b[0m \x1b[2J", false), "500 \u{fffd}[2J");
    }
}
