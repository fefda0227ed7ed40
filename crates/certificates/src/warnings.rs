//! Logs certificates that have expired, expire soon or are not valid yet, and names that clients refuse; each once.

use std::{
    collections::BTreeMap,
    time::{SystemTime, UNIX_EPOCH},
};

use model::Code;

use crate::certificate::CertificateInfo;

/// The warnings that were logged for each certificate.
#[derive(Debug, Default)]
pub struct CertificateWarnings {
    logged: BTreeMap<String, (CertificateInfo, ValidityStatus)>,
}

/// The validity period compared with the current time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ValidityStatus {
    /// Not due for renewal.
    Valid,
    NotYetValid,
    /// Past its renewal time.
    ExpiresSoon,
    Expired,
}

impl ValidityStatus {
    fn at(info: &CertificateInfo, now: SystemTime) -> Self {
        let now = unix_seconds(now);
        match () {
            () if info.not_after <= now => Self::Expired,
            () if info.renew_by() <= now => Self::ExpiresSoon,
            () if info.not_before > now => Self::NotYetValid,
            () => Self::Valid,
        }
    }
}

impl CertificateWarnings {
    /// Logs new warnings about `certificates`, which must be all that are in use.
    pub fn log<'a>(&mut self, certificates: impl IntoIterator<Item = (&'a str, &'a CertificateInfo)>, now: SystemTime) {
        let mut logged = BTreeMap::new();
        for (name, info) in certificates {
            let status = ValidityStatus::at(info, now);
            let before = self.logged.get(name).filter(|(known, _)| known == info).map(|(_, before)| *before);
            if status > before.unwrap_or(ValidityStatus::Valid) {
                log_validity(name, info, status);
            }
            if before.is_none()
                && let Some(names) = info.describe_invalid_names()
            {
                tracing::warn!(certificate.name = name, certificate.names = names, "clients refuse some names of a certificate in use");
            }
            logged.insert(name.to_owned(), (info.clone(), status));
        }
        self.logged = logged;
    }
}

fn log_validity(name: &str, info: &CertificateInfo, status: ValidityStatus) {
    let begins = timestamp(info.not_before);
    let expires = timestamp(info.not_after);
    match status {
        ValidityStatus::Expired => {
            tracing::warn!(error.code = Code::E0513.as_str(), certificate.name = name, certificate.expires = %expires, "a certificate in use has expired; clients refuse it");
        }
        ValidityStatus::ExpiresSoon => {
            tracing::warn!(certificate.name = name, certificate.expires = %expires, "a certificate in use expires soon");
        }
        ValidityStatus::NotYetValid => {
            tracing::warn!(error.code = Code::E0513.as_str(), certificate.name = name, certificate.begins = %begins, "a certificate in use is not valid yet; check the clock");
        }
        ValidityStatus::Valid => {}
    }
}

fn unix_seconds(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}

pub(crate) fn timestamp(seconds: i64) -> jiff::Timestamp {
    jiff::Timestamp::from_second(seconds).unwrap_or(if seconds < 0 { jiff::Timestamp::MIN } else { jiff::Timestamp::MAX })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn logs_each_warning_once_per_certificate() {
        let info = |begins, expires| CertificateInfo {
            hosts: vec!["a.example".to_owned()],
            invalid_names: Vec::new(),
            not_before: begins,
            not_after: expires,
        };
        let day = 24 * 3600;
        let at = |days: u64| UNIX_EPOCH + Duration::from_secs(days * 24 * 3600);
        let one = info(10 * day, 100 * day);
        let check = |days, expected| assert_eq!(ValidityStatus::at(&one, at(days)), expected, "day {days}");
        check(9, ValidityStatus::NotYetValid);
        check(10, ValidityStatus::Valid);
        check(85, ValidityStatus::Valid);
        check(86, ValidityStatus::ExpiresSoon);
        check(99, ValidityStatus::ExpiresSoon);
        check(100, ValidityStatus::Expired);
        let mut warnings = CertificateWarnings::default();
        let status = |warnings: &CertificateWarnings| warnings.logged.values().map(|(_, status)| *status).collect::<Vec<_>>();
        warnings.log([("one", &one)], at(90));
        assert_eq!(status(&warnings), [ValidityStatus::ExpiresSoon]);
        let renewed = info(80 * day, 200 * day);
        warnings.log([("one", &renewed)], at(90));
        assert_eq!(status(&warnings), [ValidityStatus::Valid]);
        warnings.log([], at(300));
        assert!(warnings.logged.is_empty(), "unused certificates are dropped");
    }
}
