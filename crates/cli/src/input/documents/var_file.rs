//! `--var-file`: parses env files as docker compose does. Errors never contain a value.
//!
//! - `NAME=VALUE` or `NAME: VALUE`, optionally after `export`; `NAME` alone takes the value of the environment. Empty
//!   lines and lines with `#` are skipped.
//! - A bare value ends before ` #` and is trimmed.
//! - `'…'` is literal, with `\'` for the quote itself. `"…"` has the escapes of a shell. Both may span several lines.
//! - A value that continues after the closing quote, as in `"a", "b"`, is a bare value.
//! - `$NAME` and `${NAME:-DEFAULT}` are replaced in bare values and in `"…"`; `$$` is the text `$`.

mod interpolation;

use std::collections::BTreeMap;

use self::interpolation::{MessageAndHelp, Variables};

/// A line ends with one of them, or with CR LF, as in a manifest.
const LINE_ENDS: [char; 2] = ['\n', '\r'];

/// Does not contain the invalid text: it may be a part of a secret.
#[derive(Debug, PartialEq, Eq)]
pub struct EnvFileError {
    /// The first line of the error, counted from 1.
    pub line: usize,
    pub message: String,
    pub help: String,
}

/// Adds the variables of `text` to `known`, which has those of the previous files.
pub fn parse(text: &str, known: &mut BTreeMap<String, String>, environment: &dyn Fn(&str) -> Option<String>) -> Result<(), EnvFileError> {
    let mut rest = text;
    let mut line = 1;
    while !rest.is_empty() {
        let mut length = line_length(rest);
        if !is_blank_or_comment(&rest[..length]) {
            let (name, value, taken) = parse_line(rest, &Variables { lines: known, environment }).map_err(|(what, help)| EnvFileError {
                line,
                message: what,
                help: help.to_owned(),
            })?;
            if let Some(value) = value {
                known.insert(name, value);
            }
            length = taken;
        }
        line += line_count(&rest[..length]);
        rest = &rest[length..];
    }
    Ok(())
}

/// Includes the line end.
fn line_length(text: &str) -> usize {
    let Some(at) = text.find(LINE_ENDS) else { return text.len() };
    if text[at..].starts_with("\r\n") { at + 2 } else { at + 1 }
}

/// The number of line ends.
fn line_count(text: &str) -> usize {
    text.matches(LINE_ENDS).count() - text.matches("\r\n").count()
}

fn is_blank_or_comment(line: &str) -> bool {
    let line = line.trim_start();
    line.is_empty() || line.starts_with('#')
}

/// The name and the value at the beginning of `text`, and their length with the last line end.
fn parse_line(text: &str, known: &Variables) -> Result<(String, Option<String>, usize), MessageAndHelp> {
    let line = &text[..line_length(text)];
    let uncommented = line.find(" #").map_or(line, |at| &line[..at]);
    let end = uncommented.find(['=', ':']);
    let name = parse_name(&uncommented[..end.unwrap_or(uncommented.len())]);
    let is_name = |sign: char| sign.is_alphanumeric() || "_.-[]".contains(sign);
    if name.is_empty() || !name.chars().all(is_name) {
        return Err(("this line is not NAME=VALUE".to_owned(), "put a multi-line value in quotes"));
    }
    let Some(end) = end else { return Ok((name.to_owned(), known.inherited(name), line.len())) };
    let (template, length) = parse_value(&text[end + 1..]).map_err(|(what, help)| (format!("the value of `{name}` {what}"), help))?;
    let value = known.interpolate(&template).map_err(|(what, help)| (format!("the value of `{name}` {what}"), help))?;
    Ok((name.to_owned(), Some(value), end + 1 + length))
}

fn parse_name(text: &str) -> &str {
    let text = text.trim();
    let exported = text.strip_prefix("export").filter(|rest| rest.starts_with(char::is_whitespace));
    exported.map_or(text, str::trim)
}

/// The value at the beginning of `text` as a template, and its length with the last line end.
fn parse_value(text: &str) -> Result<(String, usize), MessageAndHelp> {
    let length = line_length(text);
    let start = text.len() - text.trim_start_matches([' ', '\t']).len();
    if let Some(quote) = text[start..].chars().next().filter(|sign| matches!(sign, '"' | '\''))
        && let Some((value, end)) = parse_quoted(&text[start + 1..], quote)?
    {
        return Ok((value, start + 1 + end));
    }
    let line = &text[..length];
    // After `=`, `#fff` is a value and `# a comment` is none.
    let is_first = |at: usize| line[..at].trim().is_empty() && !line[at + 1..].trim_end().is_empty() && !line[at + 1..].starts_with(' ');
    let is_comment = |at: &usize| line[..*at].ends_with(char::is_whitespace) && !is_first(*at);
    let end = line.match_indices('#').map(|(at, _)| at).find(is_comment).unwrap_or(length);
    Ok((line[..end].trim().to_owned(), length))
}

/// The quoted value as a template, and its length with the last line end. `text` begins after the opening quote. None
/// when the line continues after the closing quote.
fn parse_quoted(text: &str, quote: char) -> Result<Option<(String, usize)>, MessageAndHelp> {
    let mut value = String::new();
    let mut at = 0;
    while let Some(sign) = text[at..].chars().next() {
        at += sign.len_utf8();
        if sign == quote {
            let end = at + line_length(&text[at..]);
            if is_blank_or_comment(&text[at..end]) {
                return Ok(Some((value, end)));
            }
            if !text[..at].contains(LINE_ENDS) {
                return Ok(None);
            }
            // The closing quote belongs to a later line.
            break;
        }
        match sign {
            '\\' => {
                let (escaped, length) = parse_escape(&text[at..], quote);
                value.push_str(&escaped);
                at += length;
            }
            '$' if quote == '\'' => value.push_str("$$"),
            sign => value.push(sign),
        }
    }
    let help = match quote {
        '"' => r#"add the closing quote after the value; a `"` in it is written `\"`, and a `\` at its end `\\`"#,
        _ => r#"add the closing quote after the value; a value with a `'` in it must be quoted with `"`"#,
    };
    Err((format!("begins with a {quote} that is not closed"), help))
}

/// The template for an escape sequence after `\`, and its length.
fn parse_escape(text: &str, quote: char) -> (String, usize) {
    let plain = |replaced: &str| (replaced.to_owned(), 1);
    let sign = text.chars().next();
    if quote == '\'' {
        return match sign {
            // The last character of `'C:\dir\'`.
            Some('\'') if !is_blank_or_comment(&text[1..][..line_length(&text[1..])]) => plain("'"),
            Some('\\') => plain(r"\\"),
            _ => (r"\".to_owned(), 0),
        };
    }
    match sign {
        Some('"') => plain("\""),
        Some('\\') => plain("\\"),
        Some('$') => plain("$$"),
        Some('n') => plain("\n"),
        Some('r') => plain("\r"),
        Some('t') => plain("\t"),
        Some('a') => plain("\u{7}"),
        Some('b') => plain("\u{8}"),
        Some('v') => plain("\u{b}"),
        Some('f') => plain("\u{c}"),
        _ => (r"\".to_owned(), 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<BTreeMap<String, String>, EnvFileError> {
        let mut known = BTreeMap::new();
        let environment = |name: &str| (name == "HOME_OF").then(|| "ana".to_owned());
        parse(text, &mut known, &environment).map(|()| known)
    }

    fn pairs(text: &str) -> Vec<(String, String)> {
        read(text).expect("pairs").into_iter().collect()
    }

    #[test]
    fn parses_values_like_docker_compose() {
        for (line, expected) in [
            ("A=b", "b"),
            ("A = b c \r\n", "b c"),
            ("A=", ""),
            ("A=x=y", "x=y"),
            ("A: b:c", "b:c"),
            ("A=0.25 # per call", "0.25"),
            ("A= # nothing", ""),
            ("A= #", ""),
            ("A=#fff", "#fff"),
            ("A = #fff # white", "#fff"),
            ("A=b#c", "b#c"),
            ("export A=b", "b"),
            ("\texport\tA = b", "b"),
            (r"A=a\tb", r"a\tb"),
            ("A=\"Hello World\"", "Hello World"),
            ("A='Hello World' # twice", "Hello World"),
            ("A=\"a # b\"#c", "a # b"),
            ("A=\"'d'\"", "'d'"),
            (r#"A="say \"hi\"\n\$5 \d""#, "say \"hi\"\n$5 \\d"),
            (r#"A="a\\nb\\""#, r"a\nb\"),
            (r#"A="\a\b\f\r\t\v""#, "\u{7}\u{8}\u{c}\r\t\u{b}"),
            (r"A='C:\new'", r"C:\new"),
            (r"A='C:\dir\' # here", r"C:\dir\"),
            (r"A='a\\' # b", r"a\\"),
            (r"A='Let\'s go'", "Let's go"),
            ("A='$5 $$ ${x} \\n'", "$5 $$ ${x} \\n"),
            ("A=\"one\ntwo\"\n# over\n", "one\ntwo"),
            ("A='one\r\n#two\n' # over\n", "one\r\n#two\n"),
            // A bare value that contains quotes.
            ("A=say \"hi\"", "say \"hi\""),
            ("A=\"a\", \"b\"", "\"a\", \"b\""),
            ("A=it's", "it's"),
            ("A={\"a\": 1}", "{\"a\": 1}"),
        ] {
            assert_eq!(pairs(line), [("A".to_owned(), expected.to_owned())], "{line:?}");
        }
    }

    #[test]
    fn reads_every_kind_of_line_end() {
        let lines = ["# production", "A=1 # one", "", "B='x' # two", "HOME_OF", "C=\"y\"", "D=${A}"];
        let expected = pairs(&lines.join("\n"));
        assert_eq!(expected.len(), 5);
        for end in ["\n", "\r", "\r\n"] {
            assert_eq!(pairs(&(lines.join(end) + end)), expected, "{end:?}");
            assert_eq!(read(&["# a", "A='x", "y'", "", "no pair"].join(end)).expect_err("an error").line, 5, "{end:?}");
            assert_eq!(read(&["A=\"x", "B=\"y\""].join(end)).expect_err("not closed").line, 1, "{end:?}");
        }
        assert_eq!(pairs("# a\rA=1\nB=2\r\nC=3").len(), 3);
    }

    #[test]
    fn bare_name_takes_environment_value() {
        let expected = [("A", "1"), ("HOME_OF", "ana"), ("export", "2")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(pairs("A=1\nHOME_OF  # a=b\r\nexport NOT_SET\nexport=2\nNOT_SET"), expected);
        assert_eq!(pairs("export HOME_OF"), [("HOME_OF".to_owned(), "ana".to_owned())]);
    }

    #[test]
    fn errors_state_the_line_and_no_value() {
        for (text, line, what) in [
            ("# a\n\nB=\"x\ny\"\nC='it'\nD=it's\nno pair\nE=1", 7, "this line is not NAME=VALUE"),
            ("A=1\n=secret", 2, "this line is not NAME=VALUE"),
            ("KEY=-----BEGIN\nAAAA\nsec/ret+\n", 3, "this line is not NAME=VALUE"),
            ("A=1\nB='secret\nC=2\n", 2, "the value of `B` begins with a ' that is not closed"),
            ("A=\"secret\nB=\"b\"\n", 1, "the value of `A` begins with a \" that is not closed"),
            ("\nA=\"secret\\\"\n", 2, "the value of `A` begins with a \" that is not closed"),
            ("A=1\nB=\"a\n${secret}\"", 2, "the value of `B` names a variable that is not set"),
        ] {
            let fault = read(text).expect_err("an error");
            assert_eq!((fault.line, fault.message.as_str()), (line, what), "{text:?}");
            assert!(!fault.help.is_empty() && !fault.help.contains("secret"), "{fault:?}");
        }
    }
}
