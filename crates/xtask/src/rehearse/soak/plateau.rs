//! Decides whether a figure has reached a plateau. Pure.

const GROWTH_PERCENT_MAX: u64 = 10;

/// Whether the lowest sample of the `late` window is at most a tenth above the lowest sample of the `early` window, or within `limit`,
/// and a line that says so. Only the lowest sample counts, because requests in flight and the newest file of a log raise the others.
pub fn judge(early: &[u64], late: &[u64], limit: Option<u64>) -> (bool, String) {
    let Some((before, after)) = early.iter().min().zip(late.iter().min()) else { return (false, "a window has no sample".to_owned()) };
    let allowed = (before + before * GROWTH_PERCENT_MAX / 100).max(limit.unwrap_or(0));
    (*after <= allowed, format!("from {before} to {after}, of {allowed} allowed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_sample_may_grow_by_a_tenth_or_up_to_a_limit() {
        let check = |case: &str, early: &[u64], late: &[u64], limit, expected| assert_eq!(judge(early, late, limit).0, expected, "{case}");
        check("constant", &[100], &[100], None, true);
        check("shrinking", &[100], &[40], None, true);
        check("a tenth more", &[100], &[110], None, true);
        check("more than a tenth", &[100], &[111], None, false);
        check("the same sawtooth in another phase", &[100, 130, 160], &[160, 100, 130], None, true);
        check("a leak below a sawtooth", &[160, 100, 130], &[115, 145, 175], None, false);
        check("an early peak excuses nothing", &[100, 900], &[120, 120], None, false);
        check("a late peak is no leak", &[100, 100], &[900, 100], None, true);
        check("at the limit", &[100], &[500], Some(500), true);
        check("above the limit", &[100], &[501], Some(500), false);
        check("no early sample", &[], &[100], Some(500), false);
        check("no late sample", &[100], &[], None, false);
    }
}
