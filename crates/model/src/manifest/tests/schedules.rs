//! `triggers.cron`.

use super::*;

fn with_cron(cron: &str) -> String {
    hello(&format!("{{source: ./a.wasm, triggers: {{cron: {cron}}}}}"))
}

#[test]
fn one_schedule_is_a_list_of_one() {
    let printed = outcome(&with_cron("{schedule: '0 3 * * *', path: /cleanup}"), None, &[]);
    assert!(printed.contains("0 3 * * *") && !printed.contains("error"), "{printed}");
    assert_eq!(outcome(&with_cron("[{schedule: '0 3 * * *', path: /cleanup, timeZone: UTC}]"), None, &[]), printed);
    assert_eq!(outcome(&printed, None, &[]), printed);
}

#[test]
fn refusals_name_the_cause_and_the_remedy() {
    for (cron, expected) in [
        ("{schedule: '0 0 3 * * *'}", ["has 6 fields", "there are no seconds"]),
        ("{schedule: '0 3'}", ["has 2 of 5 fields", "write minute, hour"]),
        ("{schedule: '0 25 * * *'}", ["cannot be read", "write minute, hour"]),
        ("{schedule: '0 0 31 4 *'}", ["a date that does not exist", "`L` is the last day"]),
        ("[{schedule: '@daily'}, {schedule: '@daily', timeZone: Berlin}]", ["not a known time zone", "write Europe/Berlin"]),
        ("{schedule: '@daily', path: cleanup}", ["`path` of a cron trigger", "like /cleanup"]),
        ("{path: /cleanup}", ["has no `schedule`", "add"]),
        ("'0 3 * * *'", ["must be a map", "schedule"]),
        ("[]", ["neither `messages` nor `cron`", "remove `triggers`"]),
    ] {
        let output = outcome(&with_cron(cron), None, &[]);
        assert!(output.matches("error[").count() == 1 && expected.iter().all(|part| output.contains(part)), "{cron}: {output}");
    }
}
