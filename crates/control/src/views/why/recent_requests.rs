//! Failed recent requests for `shoal why`, with hints where to find the cause.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use api::v1::{AccessLine, LogEntry, WhyAnswer, WhyState, WhyStep};
use model::{
    Code,
    gate::{Tally, is_refusal},
    id::{ComponentId, RevisionNumber},
    outcome::Cause,
};

use super::{WhySubject, codes, step};
use crate::views::limits::REQUESTS_SAMPLED_MAX;

/// The kinds of failure, by where the cause is found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RequestFailure {
    /// The component returned an error. Its log has the cause.
    Failed,
    /// The queue was full or the wait timed out.
    Refused,
    /// No instance was available or reachable. The component has no log line about it.
    NoInstance,
    /// The instances had no sandbox or memory for it.
    NoRoom,
    NodeMemory,
}

impl RequestFailure {
    fn of(line: &AccessLine) -> Option<Self> {
        Some(match (line.outcome().cause()?, line.code.as_deref().and_then(Code::parse)) {
            (Cause::Overload, Some(Code::E0315)) => Self::NodeMemory,
            (Cause::Overload, Some(Code::E0308 | Code::E0311)) => Self::NoRoom,
            (Cause::Overload, _) => Self::Refused,
            (Cause::Unavailable, _) => Self::NoInstance,
            _ => Self::Failed,
        })
    }

    fn verb(self, count: usize) -> &'static str {
        match (self, count) {
            (Self::Failed, _) => "failed",
            (Self::Refused, 1) => "was refused",
            (Self::Refused, _) => "were refused",
            (Self::NoInstance, _) => "found no instance",
            (Self::NoRoom, _) => "found the instances full",
            (Self::NodeMemory, _) => "found the memory of the node full",
        }
    }
}

/// Adds the number of failed requests of `serving` and what to do about them. A warning: the next request may succeed.
pub fn add_failed_requests(answer: &mut WhyAnswer, asked: &WhySubject, serving: RevisionNumber, entries: &[LogEntry]) {
    let latest = recent_requests(asked, serving, entries);
    let mut fates: BTreeMap<RequestFailure, BTreeMap<&ComponentId, Vec<&AccessLine>>> = BTreeMap::new();
    for line in &latest {
        if let (Some(fate), Some(component)) = (RequestFailure::of(line), &line.component) {
            fates.entry(fate).or_default().entry(component).or_default().push(line);
        }
    }
    let mut counts = Vec::new();
    for (fate, components) in fates {
        let count: usize = components.values().map(Vec::len).sum();
        let mut known: BTreeSet<_> = components.values().flatten().map(|line| codes(line).0).collect();
        let code = known.pop_first().flatten().filter(|_| known.is_empty()).map(|code| format!(" ({code})")).unwrap_or_default();
        counts.push(format!("{count} {}{code}", fate.verb(count)));
        let steps = components.into_iter().filter_map(|(component, lines)| failure_step(fate, component, &lines, latest.len(), entries));
        answer.steps.extend(steps);
    }
    if let Some(step) = refusal_step(asked, &latest) {
        counts.push("nearly all got 401, 403, 404 or 429".to_owned());
        answer.steps.push(step);
    }
    if answer.works && !counts.is_empty() {
        answer.verdict.push_str(&format!("; of the last {} requests {}", latest.len(), counts.join(", ")));
    }
}

/// Some refusals are normal. Nearly nothing else is a sign of a wrong `auth` or path.
fn refusal_step(asked: &WhySubject, latest: &[&AccessLine]) -> Option<WhyStep> {
    let refused: Vec<_> = latest.iter().filter(|line| is_refusal(line.status)).collect();
    let last = refused.first().filter(|_| Tally { answered: latest.len() as u32, failed: refused.len() as u32 }.is_nearly_all())?;
    let text =
        format!("{} of the last {} requests were rejected, the latest with {} at {}", refused.len(), latest.len(), last.status, last.at);
    let help = format!("`shoal logs {}{} --status 4xx` lists them", asked.app.name, asked.app.namespace.within());
    Some(WhyStep { code: last.code.clone(), help: Some(help), ..step("answers", WhyState::Warns, text) })
}

/// The recent requests of `serving`, newest first. A request without an instance has no revision. It counts if it began
/// after the last request of an earlier revision.
fn recent_requests<'a>(asked: &WhySubject, serving: RevisionNumber, entries: &'a [LogEntry]) -> Vec<&'a AccessLine> {
    let lines = || entries.iter().filter_map(|entry| if let LogEntry::Access(line) = entry { Some(line) } else { None });
    let begun = |line: &AccessLine| line.at.millis().saturating_sub(line.duration_micros / 1_000);
    let replaced = lines().filter(|line| line.revision.is_some_and(|revision| revision < serving)).map(begun).max();
    let is_asked = |line: &&AccessLine| {
        // A refused request could have gone to any instance.
        let instance =
            asked.ordinal.is_none_or(|ordinal| line.ordinal == Some(ordinal) || RequestFailure::of(line) == Some(RequestFailure::Refused));
        let revision = line.revision.map_or_else(|| replaced.is_none_or(|replaced| begun(line) > replaced), |revision| revision == serving);
        instance && revision
    };
    let mut latest: Vec<_> = lines().filter(is_asked).collect();
    latest.sort_by_key(|line| Reverse(line.at));
    latest.truncate(REQUESTS_SAMPLED_MAX);
    latest
}

/// The step about `lines` (newest first): failed requests to `component` among the last `all`.
fn failure_step(fate: RequestFailure, component: &ComponentId, lines: &[&AccessLine], all: usize, entries: &[LogEntry]) -> Option<WhyStep> {
    let last = lines.first()?;
    let (code, details) = codes(last);
    let count = lines.len();
    let (more, help) = match (fate, &code) {
        (RequestFailure::Refused, _) => {
            let ComponentId { app, component } = component;
            let scale =
                format!("`scale.max` of component `{component}` (or `shoal scale {}/{component}=N{}`)", app.name, app.namespace.within());
            (", as all instances were busy", format!("raise {scale}, its `resources.maxInFlight`, or `resources.queue`"))
        }
        (RequestFailure::NoInstance | RequestFailure::NoRoom | RequestFailure::NodeMemory, Some(code)) => {
            ("", format!("`shoal explain {code}` lists the causes"))
        }
        _ => ("", log_hint(component, lines, entries)),
    };
    let share = format!("{count} of the last {all} requests {}{more}", fate.verb(count));
    let text = format!("{share}, the latest to {component} with {} at {}{details}", last.status, last.at);
    Some(WhyStep { code, help: Some(help), ..step("answers", WhyState::Warns, text) })
}

/// Where to find the cause. The log of an absent node is not available.
fn log_hint(component: &ComponentId, lines: &[&AccessLine], entries: &[LogEntry]) -> String {
    let written = entries.iter().filter_map(|entry| if let LogEntry::Line(line) = entry { line.request_id.as_deref() } else { None });
    let written: BTreeSet<&str> = written.collect();
    let has_lines = lines.iter().find(|line| written.contains(line.request_id.as_str()));
    // A line with an instance comes from the node that answered, so its log is available.
    let readable = has_lines.or_else(|| lines.iter().find(|line| line.ordinal.is_some()));
    let absent = entries.iter().filter_map(|entry| if let LogEntry::Absent { node, .. } = entry { Some(node.as_str()) } else { None });
    let absent: Vec<_> = absent.collect();
    let logs = format!("`shoal logs {}/{}{}", component.app.name, component.component, component.app.namespace.within());
    match (readable, absent.as_slice()) {
        (Some(line), _) if has_lines.is_none() && line.code.as_deref() == Some(Code::E0527.as_str()) => {
            format!("{logs} --status failed` lists them with their gRPC status")
        }
        (Some(line), _) => format!("{logs} --request {}` shows the cause", line.request_id),
        (None, []) => format!("{logs} --status failed` lists them"),
        (None, nodes) => {
            format!("its log lines on node {} are unavailable: `shoal get nodes` shows whether it reports", nodes.join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::views::why::tests::asked;

    /// A request at `second`, answered by `(revision, ordinal)` or by no instance.
    fn request(second: u32, instance: (Option<u64>, Option<u32>), status: u16, code: Option<&str>) -> LogEntry {
        let line = json!({"type": "access", "at": format!("2026-01-01T00:00:{second:02}.000Z"), "requestId": format!("id{second}"),
            "component": "team/hello/web", "revision": instance.0, "ordinal": instance.1, "client": "::1", "method": "GET", "host": "a.test",
            "path": "/", "protocol": "HTTP/1.1", "status": status, "code": code, "requestBytes": 0, "responseBytes": 0, "durationMicros": 1});
        serde_json::from_value(line).expect("the shape of the API")
    }

    /// The verdict and the added steps for a running `subject`.
    fn failures(subject: &WhySubject, entries: &[LogEntry]) -> (String, Vec<String>) {
        let verdict = "web answers it".to_owned();
        let mut answer = WhyAnswer { subject: String::new(), verdict, works: true, steps: Vec::new(), component: None };
        add_failed_requests(&mut answer, subject, RevisionNumber(2), entries);
        assert!(answer.works, "the next request may be answered");
        let text = |step: WhyStep| format!("{} [{}] {}", step.text, step.code.unwrap_or_default(), step.help.unwrap_or_default());
        (answer.verdict, answer.steps.into_iter().map(text).collect())
    }

    /// Lines of two nodes, some of them of an earlier revision, of another instance, or not requests.
    #[test]
    fn counts_failed_requests_of_ready_component() {
        let of = |revision, ordinal| (Some(revision), Some(ordinal));
        let absent = LogEntry::Absent { node: "c".to_owned(), reason: "it is away".to_owned() };
        let entries = [
            request(1, of(1, 1), 500, None),
            request(4, of(2, 1), 200, None),
            request(9, of(2, 1), 504, Some("E0306")),
            absent,
            request(5, of(2, 2), 500, None),
            request(6, of(2, 2), 404, None),
        ];
        let (verdict, steps) = failures(&asked("team/hello/web", None), &entries);
        assert_eq!(verdict, "web answers it; of the last 4 requests 2 failed");
        let share = "2 of the last 4 requests failed, the latest to team/hello/web with 504 at 2026-01-01T00:00:09.000Z, details: E0306";
        assert_eq!(steps, [format!("{share} [E0505] `shoal logs hello/web -n team --request id9` shows the cause")]);
        assert_eq!(failures(&asked("team/hello/web", Some(2)), &entries).0, "web answers it; of the last 2 requests 1 failed");
        assert_eq!(failures(&asked("team/hello/web", None), &entries[..2]), ("web answers it".to_owned(), Vec::new()));
    }

    /// Requests without an instance, one rejected by another node, and one from an earlier revision.
    #[test]
    fn suggests_limits_to_raise_for_refused_requests() {
        let full = Some("E0504");
        let entries = [
            request(1, (None, None), 503, full),
            request(2, (Some(1), Some(1)), 200, None),
            request(3, (None, None), 503, full),
            request(4, (Some(2), Some(1)), 200, None),
            request(5, (Some(2), None), 503, full),
            request(6, (None, None), 503, full),
            request(7, (None, None), 503, Some("E0503")),
        ];
        let (verdict, steps) = failures(&asked("team/hello/web", None), &entries);
        assert_eq!(verdict, "web answers it; of the last 5 requests 3 were refused (E0504), 1 found no instance (E0503)");
        let refused = "3 of the last 5 requests were refused, as all instances were busy, the latest to team/hello/web with 503 at \
                       2026-01-01T00:00:06.000Z [E0504] raise `scale.max` of component `web` (or `shoal scale hello/web=N -n team`), its \
                       `resources.maxInFlight`, or `resources.queue`";
        let unserved = "1 of the last 5 requests found no instance, the latest to team/hello/web with 503 at 2026-01-01T00:00:07.000Z \
                        [E0503] `shoal explain E0503` lists the causes";
        assert_eq!(steps, [refused, unserved]);
        let one = failures(&asked("team/hello/web", Some(1)), &entries).0;
        assert_eq!(one, "web answers it; of the last 4 requests 3 were refused (E0504)", "any instance might have taken them");
    }

    #[test]
    fn does_not_refer_to_logs_of_absent_nodes() {
        let elsewhere = |second| request(second, (Some(2), None), 500, Some("E0304"));
        let help = |entries: &[LogEntry]| {
            let (_, steps) = failures(&asked("hello/web", None), entries);
            steps.first().and_then(|step| step.split_once("] ")).map(|(_, help)| help.to_owned()).expect("a step")
        };
        let absent = LogEntry::Absent { node: "c".to_owned(), reason: "it is away".to_owned() };
        let missing = "its log lines on node c are unavailable: `shoal get nodes` shows whether it reports";
        assert_eq!(help(&[elsewhere(3), absent.clone()]), missing);
        assert_eq!(help(&[elsewhere(3)]), "`shoal logs hello/web -n team --status failed` lists them");
        let line = json!({"type": "line", "at": "2026-01-01T00:00:02.000Z", "component": "team/hello/web", "revision": 2, "stream": "host",
            "requestId": "id2", "text": "it trapped"});
        let line: LogEntry = serde_json::from_value(line).expect("the shape of the API");
        assert_eq!(help(&[elsewhere(3), elsewhere(2), absent, line]), "`shoal logs hello/web -n team --request id2` shows the cause");
    }
}
