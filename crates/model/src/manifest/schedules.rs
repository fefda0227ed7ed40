//! The rules for `triggers.cron`. Must never know where a field stands in a file.

use super::{
    field_path::component_path,
    finding::{Check, clip},
    operation::is_request_target,
};
use crate::{
    Code,
    app::{App, Component},
    cron::{CronTrigger, ScheduleError},
    limits::{MESSAGE_RETRIES_MAX, PATH_BYTES_MAX, SCHEDULES_MAX},
    problem::Problem,
};

impl Check {
    pub(super) fn schedules(&mut self, name: &str, component: &Component) {
        let Some(triggers) = &component.triggers else { return };
        if triggers.messages.is_none() && triggers.cron.is_empty() {
            let problem = Problem::new(Code::E0105, format!("`triggers` of component `{name}` has neither `messages` nor `cron`"));
            self.add(problem.help("add one of them, or remove `triggers`"), component_path(name, "triggers"));
        }
        if triggers.cron.len() > SCHEDULES_MAX {
            let problem = Problem::new(Code::E0108, format!("component `{name}` has {} schedules", triggers.cron.len()));
            let help = format!("write at most {SCHEDULES_MAX}; one can list several times:   0 6,18 * * *");
            return self.add(problem.help(help), component_path(name, "triggers.cron"));
        }
        for (index, trigger) in triggers.cron.iter().enumerate() {
            let index = if triggers.cron.len() == 1 { String::new() } else { format!("[{index}]") };
            let at = |field: &str| component_path(name, &format!("triggers.cron{index}.{field}"));
            if let Some((field, fault, help)) = fault(trigger) {
                let problem = Problem::new(Code::E0106, format!("`{field}` of a cron trigger of component `{name}` {fault}"));
                self.add(problem.label("invalid").help(help), at(field));
            }
            let retries = trigger.retries;
            self.outside(at("retries"), retries.to_string(), retries <= MESSAGE_RETRIES_MAX, format!("0 to {MESSAGE_RETRIES_MAX}"));
        }
    }
}

/// The schedules that would run at other times than they say. A stored revision may have them, and keeps its times.
pub(super) fn misleading(app: &App) -> Vec<Problem> {
    let of_job = app.spec.job.iter().filter_map(|job| Some((job.schedule.as_ref()?.trigger(), "spec.schedule.cron".to_owned())));
    let of_components = app.spec.components.iter().flat_map(|(name, component)| {
        component.cron_triggers().iter().map(|trigger| (trigger.clone(), component_path(name.as_str(), "triggers.cron")))
    });
    let problems = of_job.chain(of_components).filter_map(|(trigger, path)| {
        let (what, help) = trigger.surprise()?;
        Some(Problem::new(Code::E0114, format!("the schedule `{}`: {what}", trigger.schedule)).at(path).help(help))
    });
    problems.collect()
}

/// The field, what is wrong with it, and the remedy.
fn fault(trigger: &CronTrigger) -> Option<(&'static str, String, String)> {
    if !is_request_target(&trigger.path) {
        return Some(("path", format!("is `{}`", clip(&trigger.path)), "write a path like /cleanup, in visible ASCII".to_owned()));
    }
    let ScheduleFault { is_of_zone, fault, help } = schedule_fault(trigger)?;
    Some((if is_of_zone { "timeZone" } else { "schedule" }, fault, help))
}

/// Why a schedule has no times.
pub(super) struct ScheduleFault {
    pub is_of_zone: bool,
    /// Follows the name of the field.
    pub fault: String,
    pub help: String,
}

pub(super) fn schedule_fault(trigger: &CronTrigger) -> Option<ScheduleFault> {
    const FORM: &str = "write minute, hour, day, month and weekday:   \"30 2 * * *\"   is every day at 2:30";
    if trigger.schedule.len() > PATH_BYTES_MAX {
        return Some(ScheduleFault { is_of_zone: false, fault: format!("has more than {PATH_BYTES_MAX} bytes"), help: FORM.to_owned() });
    }
    let error = trigger.parse().err()?;
    let is_of_zone = matches!(error, ScheduleError::Zone(_));
    let (fault, help) = match error {
        ScheduleError::Fields(count @ 6..) => (format!("has {count} fields"), format!("there are no seconds or years; {FORM}")),
        ScheduleError::Fields(count) => (format!("has {count} of 5 fields"), FORM.to_owned()),
        ScheduleError::Syntax(reason) => (format!("cannot be read: {}", clip(&reason)), FORM.to_owned()),
        ScheduleError::Never => ("specifies a date that does not exist".to_owned(), "`L` is the last day of a month".to_owned()),
        ScheduleError::Zone(similar) => {
            let help = similar.map_or_else(|| "write a name like Europe/Berlin, or UTC".to_owned(), |name| format!("write {name}"));
            (format!("is `{}`, which is not a known time zone", clip(&trigger.time_zone)), help)
        }
    };
    Some(ScheduleFault { is_of_zone, fault, help })
}
