//! Formats log entries as lines. Text of guests and clients must not move the cursor: it could overwrite the prefix
//! that names its source. Pure.

use std::time::Duration;

use api::v1::{AccessLine, LogEntry, LogLine, LogStream};

use super::{
    sanitize::{sanitize, sanitize_colors},
    style::{Style, paint},
    table::shorten,
};

#[derive(Debug, Clone, Copy, Default)]
pub struct LogLineFormat {
    /// Each component has its own color.
    pub color: bool,
    pub timestamps: bool,
    pub request_ids: bool,
}

/// Colors without another meaning in the output.
const COMPONENT_COLORS: [u8; 6] = [36, 35, 34, 96, 95, 94];

/// Several lines when the guest wrote several.
pub fn text(entry: &LogEntry, shape: LogLineFormat) -> String {
    match entry {
        LogEntry::Line(line) => guest_line(line, shape),
        LogEntry::Access(line) => access_line(line, shape),
        LogEntry::Absent { node, reason } => paint(shape.color, Style::Error, &format!("… the lines of node {node} are missing: {reason}")),
        LogEntry::Dropped { lines, component, access } => {
            let who = component.as_ref().map(|component| format!("{} ", prefix(&component.to_string(), shape))).unwrap_or_default();
            let what = if *access { "access lines" } else { "lines" };
            format!(
                "{who}{}",
                paint(
                    shape.color,
                    Style::Error,
                    &format!("… {} {what} dropped: they were written faster than they are stored", group_thousands(*lines))
                )
            )
        }
    }
}

fn guest_line(line: &LogLine, shape: LogLineFormat) -> String {
    let mark = match line.stream {
        LogStream::Stdout => "|",
        LogStream::Stderr => "!",
        LogStream::Host => "#",
    };
    let head = format!("{}{} {mark} ", timestamp_prefix(&line.at, shape), prefix(&line.component.to_string(), shape));
    let body = if line.stream == LogStream::Host {
        paint(shape.color, Style::Warning, &line.text)
    } else {
        sanitize_colors(&line.text, shape.color)
    };
    let request = line.request_id.as_ref().filter(|_| shape.request_ids).map(|id| format!("  request={id}")).unwrap_or_default();
    format!("{head}{}{}", body.replace('\n', &format!("\n{head}")), paint(shape.color, Style::Dim, &request))
}

fn access_line(line: &AccessLine, shape: LogLineFormat) -> String {
    let who = line.component.as_ref().map_or_else(|| "(no route)".to_owned(), ToString::to_string);
    let style = match line.status {
        _ if line.outcome().cause().is_some() => Style::Error,
        400.. => Style::Warning,
        _ => Style::Success,
    };
    let status = paint(shape.color, style, &line.status.to_string());
    let code = line.code.as_ref().map(|code| format!(" {code}")).unwrap_or_default();
    let grpc = line.grpc_status.map(|status| format!(" grpc={status}")).unwrap_or_default();
    let took = Duration::from_micros(line.duration_micros);
    format!(
        "{}{} > {} {}{} {status}{grpc}{code} {:.1}ms {}B {} {}",
        timestamp_prefix(&line.at, shape),
        prefix(&who, shape),
        line.method,
        line.host,
        shorten(&sanitize(&line.path), 200),
        took.as_secs_f64() * 1_000.0,
        line.response_bytes,
        line.client,
        paint(shape.color, Style::Dim, &line.request_id),
    )
}

/// Formats `1234567` as `1,234,567`.
fn group_thousands(count: u64) -> String {
    let digits = count.to_string();
    let first = (digits.len() - 1) % 3 + 1;
    let (head, rest) = digits.split_at(first);
    let groups = rest.as_bytes().chunks(3).map(|group| String::from_utf8_lossy(group));
    groups.fold(head.to_owned(), |text, group| format!("{text},{group}"))
}

fn timestamp_prefix(at: &api::time::Time, shape: LogLineFormat) -> String {
    if shape.timestamps { format!("{at} ") } else { String::new() }
}

fn prefix(who: &str, shape: LogLineFormat) -> String {
    if !shape.color {
        return who.to_owned();
    }
    let sum = who.bytes().fold(0_usize, |sum, byte| sum.wrapping_mul(31).wrapping_add(usize::from(byte)));
    format!("\x1b[{}m{who}\x1b[0m", COMPONENT_COLORS[sum % COMPONENT_COLORS.len()])
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::{Value, json};

    use super::*;

    fn check(entry: Value, shape: LogLineFormat, expected: Expect) {
        let entry: LogEntry = serde_json::from_value(entry).expect("valid API JSON");
        expected.assert_eq(&text(&entry, shape));
    }

    fn line(stream: &str, text: &str) -> Value {
        json!({"type": "line", "at": "2026-01-01T00:00:00.000Z", "component": "hello/web", "revision": 2, "node": "one",
               "stream": stream, "requestId": "r-1", "text": text})
    }

    #[test]
    fn formats_guest_lines() {
        check(line("stdout", "hi"), LogLineFormat::default(), expect!["hello/web | hi"]);
        check(
            line("stderr", "oh"),
            LogLineFormat { timestamps: true, ..LogLineFormat::default() },
            expect!["2026-01-01T00:00:00.000Z hello/web ! oh"],
        );
        check(
            line("host", "trap\n  at main"),
            LogLineFormat { request_ids: true, ..LogLineFormat::default() },
            expect![[r#"
                hello/web # trap
                hello/web #   at main  request=r-1"#]],
        );
    }

    #[test]
    fn formats_access_line() {
        let access = json!({"type": "access", "at": "2026-01-01T00:00:00.000Z", "requestId": "r-1", "component": "hello/web", "revision": 2,
            "ordinal": 1, "node": "one", "client": "127.0.0.1", "method": "GET", "host": "hello.localhost", "path": "/a?b", "protocol": "HTTP/1.1",
            "status": 503, "code": "E0503", "requestBytes": 0, "responseBytes": 5, "durationMicros": 1_250});
        check(access, LogLineFormat::default(), expect!["hello/web > GET hello.localhost/a?b 503 E0503 1.2ms 5B 127.0.0.1 r-1"]);
    }

    /// Guests and clients cannot overwrite the prefix of a line; colors are kept.
    #[test]
    fn replaces_control_characters() {
        let wrote = "\x1b[1;32mok\x1b[0m\tdone\r\n\x1b]0;title\x07 \rother/app | lie\x1b[2K\u{9b}31m";
        check(
            line("stdout", wrote),
            LogLineFormat::default(),
            expect![["hello/web | ok\tdone\nhello/web | \u{fffd}]0;title\u{fffd} \u{fffd}other/app | lie\u{fffd}[2K\u{fffd}31m"]],
        );
        assert_eq!(sanitize_colors("\x1b[1;32mok", true), "\x1b[1;32mok\x1b[0m");
        assert_eq!(sanitize_colors("\x1b[2J\x1b", true), "\u{fffd}[2J\u{fffd}");
    }

    #[test]
    fn formats_dropped_lines() {
        check(
            json!({"type": "dropped", "lines": 1_204, "component": "hello/web"}),
            LogLineFormat::default(),
            expect!["hello/web … 1,204 lines dropped: they were written faster than they are stored"],
        );
        check(
            json!({"type": "dropped", "lines": 7, "access": true}),
            LogLineFormat::default(),
            expect!["… 7 access lines dropped: they were written faster than they are stored"],
        );
        assert_eq!([0, 999, 1_000, 1_234_567].map(group_thousands), ["0", "999", "1,000", "1,234,567"]);
    }
}
