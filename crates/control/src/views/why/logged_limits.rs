//! Limits that can change the results of a program without failing a request. Sandboxes log them, and `why` repeats them.

use std::collections::BTreeMap;

use api::v1::{LogEntry, LogLine, LogStream, WhyAnswer, WhyState, WhyStep};
use model::{Code, id::RevisionNumber};

use super::step;

struct Limit {
    code: Code,
    /// The runtime of the guest's language writes the line, and not the node.
    is_from_guest: bool,
    effect: &'static str,
    help: &'static str,
}

const LIMITS: [Limit; 3] = [
    Limit {
        code: Code::E0115,
        is_from_guest: true,
        effect: "kept a file in `/tmp`, which is lost with its sandbox",
        help: "the log names the file; keep data in a Volume, a database, a Store or S3",
    },
    Limit {
        code: Code::E0316,
        is_from_guest: false,
        effect: "had outgoing requests that waited for a limit, so their timeouts may have expired",
        help: "raise `egress.maxInFlight`, unless the log names the limit of the component",
    },
    Limit {
        code: Code::E0317,
        is_from_guest: false,
        effect: "could not start other requests, because event streams occupied every sandbox of an instance",
        help: "serve the streams from another component; without a Volume or `keepRunning`, you can also raise `reuse.sandboxes`",
    },
];

impl Limit {
    fn is_reported_by(&self, line: &LogLine) -> bool {
        let (stream, prefix) = if self.is_from_guest { (LogStream::Stderr, "warning: ") } else { (LogStream::Host, "") };
        let rest = line.text.strip_prefix(prefix).and_then(|text| text.strip_prefix(self.code.as_str()));
        line.stream == stream && rest.is_some_and(|rest| rest.starts_with(':'))
    }
}

/// Adds a warning for each component and limit that `entries` report for `serving`. No text of a guest becomes part of the answer.
pub fn add_reached_limits(answer: &mut WhyAnswer, serving: RevisionNumber, entries: &[LogEntry]) {
    let lines = || entries.iter().filter_map(|entry| if let LogEntry::Line(line) = entry { Some(line) } else { None });
    for limit in &LIMITS {
        let mut latest = BTreeMap::new();
        for line in lines().filter(|line| line.revision == serving && limit.is_reported_by(line)) {
            let at = latest.entry(&line.component).or_insert(line.at);
            *at = line.at.max(*at);
        }
        answer.steps.extend(latest.into_iter().map(|(component, at)| WhyStep {
            code: Some(limit.code.as_str().to_owned()),
            help: Some(limit.help.to_owned()),
            ..step("limits", WhyState::Warns, format!("at {at}, {component} {}", limit.effect))
        }));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_latest_report_of_each_limit_in_the_serving_revision_is_repeated() {
        let lines = [
            (1, 2, "host", "E0316: outgoing requests wait"),
            (3, 2, "host", "E0316: outgoing requests wait"),
            (4, 1, "host", "E0317: requests wait"),
            (5, 2, "stdout", "E0317: printed by the program"),
            (6, 2, "stderr", "warning: E0115: /tmp/a is lost"),
            (7, 2, "stderr", "warning: E01150 is an order number"),
        ];
        let entries = lines.map(|(second, revision, stream, text)| {
            let at = format!("2026-01-01T00:00:0{second}.000Z");
            let line = json!({"type": "line", "at": at, "component": "shop/web", "revision": revision, "stream": stream, "text": text});
            serde_json::from_value(line).expect("the shape of the API")
        });
        let mut answer = WhyAnswer { subject: String::new(), verdict: String::new(), works: true, steps: Vec::new(), component: None };
        add_reached_limits(&mut answer, RevisionNumber(2), &entries);
        let steps: Vec<_> =
            answer.steps.iter().map(|step| format!("{} {:.37}", step.code.as_deref().unwrap_or_default(), step.text)).collect();
        assert_eq!(steps, ["E0115 at 2026-01-01T00:00:06.000Z, shop/web", "E0316 at 2026-01-01T00:00:03.000Z, shop/web"]);
    }
}
