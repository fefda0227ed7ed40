//! A page of metrics in the format that its reader asks for. Prometheus asks for OpenMetrics; `promtool` and others read only its predecessor.

use std::collections::HashSet;

use http::{HeaderMap, HeaderName, header};

/// The header and the body of the answer to a request with `headers`. `page` is OpenMetrics.
pub fn negotiate(headers: &HeaderMap, page: String) -> ([(HeaderName, &'static str); 1], String) {
    if headers.get_all(header::ACCEPT).iter().any(|value| value.to_str().is_ok_and(|value| value.contains("application/openmetrics-text")))
    {
        return ([(header::CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")], page);
    }
    let counters: HashSet<&str> = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter")).collect();
    let lines = page.lines().map(|line| match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
        ["#", kind, name, rest] if counters.contains(name) => format!("# {kind} {name}_total {rest}\n"),
        _ => format!("{line}\n"),
    });
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], lines.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_older_format_describes_a_counter_by_the_name_of_its_samples() {
        let page = "# HELP a Some things.\n# TYPE a counter\na_total 1\n# TYPE b gauge\nb 2\n# EOF\n";
        assert_eq!(negotiate(&HeaderMap::new(), page.to_owned()).1, page.replace(" a ", " a_total "));
        let accept = HeaderMap::from_iter([(header::ACCEPT, "application/openmetrics-text;version=1.0.0,*/*".parse().unwrap())]);
        assert_eq!(negotiate(&accept, page.to_owned()).1, page);
    }
}
