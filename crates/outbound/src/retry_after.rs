//! When a server wants to be asked again.

use std::time::{Duration, SystemTime};

use http::{HeaderMap, StatusCode, header};

/// Repetitions of one request. Without `Retry-After` they follow after 1, 2 and 4 s.
const RETRIES_MAX: u32 = 3;

/// A longer wait ends the request, and its caller says when to come back.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// `Retry-After`, in seconds or as a date (RFC 9110, section 10.2.3).
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let until_date = || Some(httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).unwrap_or_default());
    text.parse().ok().map(Duration::from_secs).or_else(until_date)
}

/// The wait before a request with this response is sent again, after `retries` earlier ones. `None` if it is not.
pub fn retry_wait(status: StatusCode, headers: &HeaderMap, retries: u32) -> Option<Duration> {
    let is_passing = matches!(status.as_u16(), 408 | 429 | 500 | 502..=504 | 520..=524) && retries < RETRIES_MAX;
    is_passing.then(|| retry_after(headers).unwrap_or(Duration::from_secs(1 << retries))).filter(|wait| *wait <= WAIT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_as_told_and_gives_up_in_time() {
        for (status, told, retries, seconds) in [
            (429, "7", 0, Some(7)),
            (503, "Sun, 06 Nov 1994 08:49:37 GMT", 0, Some(0)),
            (502, "soon", 2, Some(4)),
            (520, "40", 0, Some(40)),
            (502, "1", 3, None),
            (429, "86400", 0, None),
            (404, "1", 0, None),
        ] {
            let headers = HeaderMap::from_iter([(header::RETRY_AFTER, told.parse().expect("a value"))]);
            let wait = retry_wait(StatusCode::from_u16(status).expect("a status"), &headers, retries);
            assert_eq!(wait.map(|wait| wait.as_secs()), seconds, "{status} {told}");
        }
    }
}
