//! Checks `shoal why` against requests that fail.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{request::Request, shell::Shell};

/// Time for the cluster to learn of a failure.
const GRACE: Duration = Duration::from_secs(2);

/// The verdict of `shoal why` for `request`, if it sees nothing wrong although `fails` keeps failing.
pub fn misleading_verdict(laptop: &Shell, request: &Request, fails: impl FnMut() -> bool) -> Option<String> {
    let line = command_line(request);
    let ask = || {
        std::thread::sleep(GRACE);
        // It fails when it sees a step that blocks.
        laptop.json(&line).ok()
    };
    ok_between_failures(fails, ask).map(|verdict| format!("`shoal {line}` said \"{verdict}\""))
}

/// Fails unless `shoal why` sees nothing wrong with `request`. A `why` that never says so could not be caught saying it wrongly.
pub fn ensure_ok(laptop: &Shell, request: &Request) -> Result<()> {
    let answer = laptop.json(&command_line(request))?;
    ensure!(says_ok(&answer), "`shoal why` finds fault with a request that works: {answer}");
    Ok(())
}

fn command_line(request: &Request) -> String {
    format!("why http://{}{} --method {}", request.host, request.path, if request.key.is_some() { "POST" } else { "GET" })
}

/// Only an answer with a failure on both sides counts, and only twice in a row: the requests may have recovered meanwhile.
fn ok_between_failures(mut fails: impl FnMut() -> bool, mut ask: impl FnMut() -> Option<Value>) -> Option<String> {
    let mut verdict = None;
    for _ in 0..2 {
        verdict = Some(fails().then(&mut ask).flatten().filter(says_ok)?["verdict"].as_str()?.to_owned());
    }
    verdict.filter(|_| fails())
}

/// An operator who reads it has nothing to look at.
fn says_ok(answer: &Value) -> bool {
    answer["works"] == true && answer["steps"].as_array().into_iter().flatten().all(|step| step["state"] == "passes")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn misleads_only_when_all_is_ok_between_failures() {
        let answer = |state: &str| Some(json!({"works": state != "blocks", "verdict": "fine", "steps": [{"state": state}]}));
        for (failures, answers, misleads) in [
            ([true, true, true], [answer("passes"), answer("passes")], true),
            ([true, true, false], [answer("passes"), answer("passes")], false),
            ([true, false, true], [answer("passes"), answer("passes")], false),
            ([false, true, true], [answer("passes"), answer("passes")], false),
            ([true, true, true], [answer("passes"), answer("warns")], false),
            ([true, true, true], [answer("blocks"), answer("passes")], false),
            ([true, true, true], [None, None], false),
        ] {
            let (mut failure, mut answer) = (failures.iter(), answers.iter());
            let found = ok_between_failures(|| *failure.next().unwrap(), || answer.next().unwrap().clone());
            assert_eq!(found.as_deref(), misleads.then_some("fine"), "{failures:?} {answers:?}");
        }
    }
}
