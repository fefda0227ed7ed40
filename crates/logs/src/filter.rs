//! Selects log lines for a query. Pure. Must never know where a line is stored.

use api::v1::{HEALTH_CHECK_REQUEST_ID, LogEntry, LogQuery};
use model::id::{AppId, ComponentId, Name, Timestamp};

use crate::{file_key::LogKind, limits::QUERY_LINES_MAX};

/// Why a query is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuery {
    /// `status` is neither a number nor a class.
    #[error("`{0}` is not a status: use a code like 404, a class like 5xx, or `failed`")]
    Status(String),
    /// A component without its app.
    #[error("component `{0}` needs an app")]
    ComponentWithoutApp(Name),
}

/// A validated [`LogQuery`].
#[derive(Debug, Clone, Default)]
pub struct LogFilter {
    app: Option<AppId>,
    component: Option<Name>,
    since: Option<Timestamp>,
    grep: Option<String>,
    request: Option<String>,
    request_prefix: Option<String>,
    status: Option<StatusFilter>,
    access: bool,
    no_health_checks: bool,
    pub(crate) tail: usize,
    pub(crate) follow: bool,
}

#[derive(Debug, Clone)]
enum StatusFilter {
    Range(std::ops::RangeInclusive<u16>),
    Failed,
}

impl TryFrom<LogQuery> for LogFilter {
    type Error = InvalidQuery;

    fn try_from(query: LogQuery) -> Result<Self, InvalidQuery> {
        if let (None, Some(component)) = (&query.app, &query.component) {
            return Err(InvalidQuery::ComponentWithoutApp(component.clone()));
        }
        Ok(Self {
            status: query
                .status
                .map(|text| if text == "failed" { Ok(StatusFilter::Failed) } else { parse_status_range(&text).map(StatusFilter::Range) })
                .transpose()?,
            app: query.app,
            component: query.component,
            since: query.since.map(|time| time.0),
            grep: query.grep,
            request: query.request,
            request_prefix: query.request_prefix,
            access: query.access,
            no_health_checks: query.no_health_checks,
            tail: query.tail.map_or(QUERY_LINES_MAX, |tail| (tail as usize).min(QUERY_LINES_MAX)),
            follow: query.follow,
        })
    }
}

impl LogFilter {
    /// Whether lines of `component` may be selected. `None` stands for requests without a component.
    pub fn selects_component(&self, component: Option<&ComponentId>) -> bool {
        match (&self.app, component) {
            (None, Some(_)) => true,
            (None, None) => self.access || self.status.is_some(),
            (Some(_), None) => false,
            (Some(app), Some(id)) => id.app == *app && self.component.as_ref().is_none_or(|name| id.component == *name),
        }
    }

    /// The kinds of files that may contain selected lines.
    pub fn kinds(&self) -> impl Iterator<Item = LogKind> {
        let lines = self.status.is_none().then_some(LogKind::Lines);
        let access = (self.access || self.status.is_some()).then_some(LogKind::Access);
        lines.into_iter().chain(access)
    }

    /// Whether `entry` is selected; `text` is its JSON.
    pub fn selects(&self, entry: &LogEntry, text: &str) -> bool {
        let (kind, component, at, request) = match entry {
            LogEntry::Line(line) => (LogKind::Lines, Some(&line.component), line.at, line.request_id.as_deref()),
            LogEntry::Access(line) => (LogKind::Access, line.component.as_ref(), line.at, Some(line.request_id.as_str())),
            // Only servers report absent workers.
            LogEntry::Absent { .. } => return false,
            // Dropped lines are not reported to a query that searches for specific ones.
            LogEntry::Dropped { component, access, .. } => {
                let kind = if *access { LogKind::Access } else { LogKind::Lines };
                let fits = self.kinds().any(|selected| selected == kind) && self.selects_component(component.as_ref());
                return fits && self.request.is_none() && self.grep.is_none() && self.status.is_none();
            }
        };
        let status_fits = match (&self.status, entry) {
            (Some(StatusFilter::Range(range)), LogEntry::Access(line)) => range.contains(&line.status),
            (Some(StatusFilter::Failed), LogEntry::Access(line)) => line.outcome().cause().is_some(),
            (Some(_), _) => false,
            (None, _) => true,
        };
        status_fits
            && self.kinds().any(|selected| selected == kind)
            && self.selects_component(component)
            && self.since.is_none_or(|since| at.0 >= since)
            && self.request.as_deref().is_none_or(|pattern| request == Some(pattern))
            && self.request_prefix.as_deref().is_none_or(|prefix| request.is_some_and(|id| id.starts_with(prefix)))
            && !(self.no_health_checks && kind == LogKind::Lines && request == Some(HEALTH_CHECK_REQUEST_ID))
            && self.grep.as_deref().is_none_or(|pattern| matches_text(entry, text, pattern))
    }
}

/// Whether `entry` contains `pattern`: in the text of a guest line, or in any field of an access line.
fn matches_text(entry: &LogEntry, text: &str, pattern: &str) -> bool {
    match entry {
        LogEntry::Line(line) => line.text.contains(pattern),
        _ => text.contains(pattern),
    }
}

fn parse_status_range(text: &str) -> Result<std::ops::RangeInclusive<u16>, InvalidQuery> {
    let wrong = || InvalidQuery::Status(text.chars().take(20).collect());
    if let Some(class) = text.strip_suffix("xx") {
        let class: u16 = class.parse().ok().filter(|class| (1..=5).contains(class)).ok_or_else(wrong)?;
        return Ok(class * 100..=class * 100 + 99);
    }
    let status: u16 = text.parse().ok().filter(|status| (100..=599).contains(status)).ok_or_else(wrong)?;
    Ok(status..=status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_status_codes_and_classes() {
        assert_eq!(parse_status_range("5xx"), Ok(500..=599));
        assert_eq!(parse_status_range("404"), Ok(404..=404));
        for wrong in ["", "9xx", "xx", "60000", "ok"] {
            assert_eq!(parse_status_range(wrong), Err(InvalidQuery::Status(wrong.into())));
        }
    }
}
