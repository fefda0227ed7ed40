//! `triggers.cron`: its fields, and the times that a schedule means in its zone. Must never read a clock.

use std::fmt;

use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule, Seconds, Year},
};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use serde::{Deserialize, Serialize};

use crate::{
    id::{ComponentId, Timestamp},
    kinds::shape::{Shape, record},
    limits::MESSAGE_RETRIES_MAX,
};

record! {
    /// A schedule on which one instance receives a `POST`. A run succeeds when the component answers with a 2xx status.
    pub CRON "Cron" as CronTrigger {
        /// Minute, hour, day of the month, month and weekday, as in crontab; or `@hourly`, `@daily`, `@weekly`, `@monthly`, `@yearly`.
        "schedule": Shape::Text; required() => schedule: String,
        /// An IANA time zone name, such as `Europe/Berlin`.
        "timeZone": Shape::Text; default("UTC") => time_zone: String,
        /// The path of the request.
        "path": Shape::Text; default("/") => path: String,
        /// How many times a failed call is retried. The delay starts at 1 s and doubles up to 5 minutes.
        "retries": Shape::Integer { min: 0, max: MESSAGE_RETRIES_MAX as u64 }; default("5") => retries: u32,
    }
}

/// What is called. All schedules of a component with one path share a timer, so their calls never overlap.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TimerId {
    /// The component.
    pub component: ComponentId,
    /// The path of the request.
    pub path: String,
}

/// A schedule in its zone.
#[derive(Debug, Clone)]
pub struct Schedule {
    cron: Cron,
    zone: TimeZone,
}

/// Why a trigger has no times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScheduleError {
    /// Their number, which is not five.
    Fields(usize),
    /// What the parser said.
    Syntax(String),
    /// Such as 30 February.
    Never,
    /// With a zone of a similar name.
    Zone(Option<String>),
}

/// 2030 in seconds: a zone that changes its clocks after that has summer time.
const CLOCK_CHANGES_AFTER: i64 = 1_893_456_000;

impl CronTrigger {
    /// Its times. The zones are those in the program, so they do not depend on the machine.
    ///
    /// # Errors
    /// It has none.
    pub fn parse(&self) -> Result<Schedule, ScheduleError> {
        let fields = self.schedule.split_whitespace().count();
        if fields != 5 && !(fields == 1 && self.schedule.trim().starts_with('@')) {
            return Err(ScheduleError::Fields(fields));
        }
        // Times that are written out run once on the days when clocks change; those with `*` follow the clock.
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed).fixed_time_rule(FixedTimeRule::NoWildcard);
        let cron = parser.sloppy_ranges(true).build().parse(&self.schedule).map_err(|error| ScheduleError::Syntax(error.to_string()))?;
        let zones = TimeZoneDatabase::bundled();
        let zone = zones.get(&self.time_zone).ok().filter(|zone| !zone.is_unknown());
        let schedule = Schedule { cron, zone: zone.ok_or_else(|| ScheduleError::Zone(similar_zone(&zones, &self.time_zone)))? };
        schedule.next_after(Timestamp(0)).map(|_| schedule).ok_or(ScheduleError::Never)
    }

    /// Where a step gives other times than a reader, or crontab, would expect; with the remedy.
    pub fn surprise(&self) -> Option<(String, &'static str)> {
        let fields: [&str; 5] = self.schedule.split_whitespace().collect::<Vec<_>>().try_into().ok()?;
        let [minute, hour, day, _, weekday] = fields;
        let periods = [(60, "hour"), (24, "day"), (31, "month"), (12, "year"), (7, "week")];
        for (field, (values, period)) in fields.into_iter().zip(periods) {
            if field.split(',').filter_map(|part| part.split_once('/')?.1.parse::<u32>().ok()).any(|step| step > values) {
                return Some((
                    format!("`{field}` restarts every {period}, so it would run only once in that period"),
                    "list the times instead",
                ));
            }
        }
        if [day, weekday].iter().all(|field| !["*", "?"].contains(field)) && [day, weekday].iter().any(|field| field.starts_with("*/")) {
            let what =
                format!("it would run on the days `{day}` and also on the weekdays `{weekday}`; in crontab both would have to match");
            return Some((what, "leave one of the two at `*`, and let the program check the other"));
        }
        let is_fixed_in_crontab =
            [minute, hour].iter().all(|field| !field.starts_with('*')) && [minute, hour].iter().any(|field| field.contains('/'));
        let changes = || Some(self.parse().ok()?.zone.following(jiff::Timestamp::from_second(CLOCK_CHANGES_AFTER).ok()?).next().is_some());
        (is_fixed_in_crontab && changes() == Some(true)).then(|| {
            (
                "with a step, a time would be skipped or repeated when clocks change".to_owned(),
                "list the times, like 2,6,10: each then runs once",
            )
        })
    }
}

fn similar_zone(zones: &TimeZoneDatabase, written: &str) -> Option<String> {
    let written = written.to_ascii_lowercase().replace(' ', "_");
    let distance = |name: &str| {
        let name = name.to_ascii_lowercase();
        strsim::levenshtein(&name, &written).min(strsim::levenshtein(name.rsplit('/').next().unwrap_or_default(), &written))
    };
    let names = zones.available().map(|name| name.as_str().to_owned()).filter(|_| written.len() <= 64);
    names.map(|name| (distance(&name), name)).filter(|(distance, _)| *distance <= written.len() / 5).min().map(|(_, name)| name)
}

impl Schedule {
    /// Its first time after `time`.
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let second = jiff::Timestamp::from_second(i64::try_from(time.0 / 1_000).ok()?).ok()?;
        let next = self.cron.find_next_occurrence(&second.to_zoned_datetime(self.zone.clone()), false).ok()?;
        u64::try_from(next.timestamp().as_millisecond()).ok().map(Timestamp)
    }
}

/// `0 3 * * * Europe/Berlin`
impl fmt::Display for CronTrigger {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.schedule, self.time_zone)
    }
}

/// `POST /cleanup of shop/web`
impl fmt::Display for TimerId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "POST {} of {}", self.path, self.component)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(schedule: &str, zone: &str) -> Result<Schedule, ScheduleError> {
        CronTrigger { schedule: schedule.into(), time_zone: zone.into(), path: "/".into(), retries: 0 }.parse()
    }

    #[test]
    fn only_misleading_steps_are_a_surprise() {
        for (schedule, zone, is_surprise) in [
            ("*/90 * * * *", "UTC", true),
            ("*/60 */2 * * *", "Europe/Berlin", false),
            ("0 0 */2 * MON", "UTC", true),
            ("0 0 1 * MON", "UTC", false),
            ("0 0 */2 * *", "UTC", false),
            ("0 2-22/4 * * *", "Europe/Berlin", true),
            ("0 2-22/4 * * *", "Asia/Tokyo", false),
        ] {
            let trigger = CronTrigger { schedule: schedule.into(), time_zone: zone.into(), path: "/".into(), retries: 0 };
            assert_eq!(trigger.surprise().is_some(), is_surprise, "{trigger}");
        }
    }

    #[test]
    fn a_misleading_schedule_is_refused_in_a_manifest_and_keeps_its_times_where_it_is_stored() {
        for (kind, spec) in [
            ("App", "{components: {web: {source: a.wasm, triggers: {cron: {schedule: '0 0 */2 * MON'}}}}}"),
            ("Job", "{source: a.wasm, schedule: {cron: '0 0 */2 * MON'}}"),
        ] {
            let text = format!("{{apiVersion: shoal.dev/v1, kind: {kind}, metadata: {{name: a}}, spec: {spec}}}");
            let problems = crate::manifest::parse(&text, "", &Default::default()).expect_err(kind);
            assert!(problems.iter().all(|problem| problem.code == crate::Code::E0114), "{problems:?}");
        }
        // 3 January 1970 was a Saturday.
        assert_eq!(parse("0 0 */2 * MON", "UTC").expect("valid").next_after(Timestamp(0)), Some(Timestamp(2 * 86_400_000)));
    }

    #[test]
    fn times_follow_the_zone_and_run_once_when_clocks_change() {
        for (schedule, zone, after, expected) in [
            ("30 2 * * *", "Europe/Berlin", "2027-03-27T00:00Z", "03-27 01:30, 03-28 01:00, 03-29 00:30"),
            ("30 2 * * *", "Europe/Berlin", "2027-10-30T00:00Z", "10-30 00:30, 10-31 00:30, 11-01 01:30"),
            ("30 2 * * *", "Europe/Berlin", "2027-10-31T01:10Z", "11-01 01:30, 11-02 01:30, 11-03 01:30"),
            ("*/30 * * * *", "Europe/Berlin", "2027-10-31T00:10Z", "10-31 00:30, 10-31 01:00, 10-31 01:30"),
            ("0 1,13 * * *", "America/New_York", "2027-11-07T00:00Z", "11-07 05:00, 11-07 18:00, 11-08 06:00"),
            ("15 2 * * *", "Australia/Lord_Howe", "2027-10-01T00:00Z", "10-01 15:45, 10-02 15:30, 10-03 15:15"),
            ("0 9 * * mon-FRI", "europe/london", "2027-01-01T09:00Z", "01-04 09:00, 01-05 09:00, 01-06 09:00"),
            ("0 0 1 * MON", "UTC", "2027-03-23T00:00Z", "03-29 00:00, 04-01 00:00, 04-05 00:00"),
            ("0 0 29 2 *", "UTC", "2027-01-01T00:00Z", "02-29 00:00, 02-29 00:00, 02-29 00:00"),
            ("@hourly", "Asia/Kolkata", "2027-01-01T00:29:59.999Z", "01-01 00:30, 01-01 01:30, 01-01 02:30"),
        ] {
            let parsed = parse(schedule, zone).expect(schedule);
            let after = Timestamp(after.parse::<jiff::Timestamp>().expect("a time").as_millisecond() as u64);
            let shown =
                |time: Timestamp| jiff::Timestamp::from_millisecond(time.0 as i64).expect("a time").strftime("%m-%d %H:%M").to_string();
            let times: Vec<_> = std::iter::successors(Some(after), |time| parsed.next_after(*time)).skip(1).take(3).map(shown).collect();
            assert_eq!(times.join(", "), expected, "{schedule} {zone}");
        }
    }

    #[test]
    fn refuses_what_has_no_times() {
        let zone = |name: &str| ScheduleError::Zone(Some(name.to_owned()).filter(|name| !name.is_empty()));
        for (schedule, name, expected) in [
            ("0 0 3 * * *", "UTC", ScheduleError::Fields(6)),
            ("", "UTC", ScheduleError::Fields(0)),
            ("0 0 30 2 *", "UTC", ScheduleError::Never),
            ("@daily", "Europe/Berln", zone("Europe/Berlin")),
            ("@daily", "new york", zone("America/New_York")),
            ("@daily", "Etc/Unknown", zone("")),
        ] {
            assert_eq!(parse(schedule, name).err(), Some(expected), "{schedule} {name}");
        }
        for schedule in ["60 * * * *", "*/0 * * * *", "@reboot", "\u{e9} * * * *"] {
            assert!(matches!(parse(schedule, "UTC"), Err(ScheduleError::Syntax(_))), "{schedule}");
        }
    }
}
