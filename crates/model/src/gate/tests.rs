//! The gate on written sequences of answers, and on a thousand random releases.

use super::*;
use crate::{quantity::Percent, rollout::RolloutSpec};

fn gate() -> Gate {
    RolloutSpec::usual().gate
}

fn tally(failed: u32, answered: u32) -> Tally {
    Tally { answered, failed }
}

/// Lower case is the old revision. `.` and `o` are successes, `P` and `p` failed `POST`s, `,` and `g` successful `GET`s; `G` is
/// a confirmed failure, `H` a confirmed timeout, `S` a shared and `I` an inherited failure, and `B` a body that broke off.
/// `X` is a failed `POST` to another path.
fn evidence(old: Tally, answers: &str) -> Evidence {
    let failure = || FailedRequest { id: "id".into(), request: "GET /".into(), result: "500".into() };
    let mut evidence = Evidence::new(old);
    for letter in answers.chars() {
        let path = if letter == 'X' { 2 } else { u64::from(",gGHB".contains(letter)) };
        let answer = match letter {
            '.' | ',' => Answer::New { is_safe: letter == ',' },
            'G' | 'H' => Answer::Confirmed { failure: failure(), has_hung: letter == 'H' },
            'P' | 'X' | 'B' => Answer::Unconfirmed { failure: failure(), is_safe: letter == 'B', was_counted: letter == 'B' },
            'S' => Answer::Shared,
            'I' => Answer::Inherited,
            _ => Answer::Old { failed: letter == 'p', is_safe: letter == 'g' },
        };
        evidence.record(&gate(), path, answer);
    }
    evidence
}

#[test]
fn tally_exceeds_the_gate_beyond_chance() {
    let check = |new: Tally, old: Tally, expected: bool| assert_eq!(new.exceeds(&gate(), old), expected, "{new:?} {old:?}");
    check(tally(0, 0), tally(0, 0), false);
    check(tally(2, 2), tally(0, 0), false);
    check(tally(3, 3), tally(0, 0), true);
    check(tally(3, 3), tally(1, 30), true);
    check(tally(3, 3), tally(10, 100), false);
    check(tally(5, 5), tally(10, 100), true);
    check(tally(18, 19), tally(0, 100), false);
    check(tally(5, 20), tally(0, 100), false);
    check(tally(6, 20), tally(0, 100), true);
    check(tally(72, 1_000), tally(0, 100), false);
    check(tally(73, 1_000), tally(0, 100), true);
    check(tally(400, 1_000), tally(20, 100), false);
    check(tally(1_000, 1_000), tally(50, 100), false);
    assert!(!tally(1_000, 1_000).exceeds(&Gate { errors: Percent(100), ..gate() }, tally(0, 0)), "100% turns the gate off");
}

#[test]
fn verdict_follows_the_answers_of_both_revisions() {
    let check = |answers: &str, expected: Verdict| assert_eq!(evidence(tally(0, 1_000), answers).verdict, expected, "{answers}");
    check("GgGg", Verdict::Passing);
    check("GgGgGg", Verdict::Bad);
    check("GGG..................................", Verdict::Bad);
    check("H", Verdict::Bad);
    check(".H", Verdict::Passing);
    check(&format!("{}HH,H", ",".repeat(500)), Verdict::Passing);
    check(&format!("{}HHH", ",".repeat(500)), Verdict::Bad);
    check(&format!("{}P,P,Pooo", ",".repeat(500)), Verdict::Bad);
    check(&format!("{}P,P,Pppp", ",".repeat(500)), Verdict::Passing);
    check("SpSpSpSpSp", Verdict::Passing);
    check("PoPoP", Verdict::Suspect);
    check("PoPoPoo", Verdict::Suspect);
    check("PoPoPooo", Verdict::Bad);
    check("PPPPoPoPo", Verdict::Bad);
    check("PoPoPpoo", Verdict::Bad);
    check("PoPoPggggg", Verdict::Suspect);
    check(".B.B.Bggg", Verdict::Bad);
    // An outage: the old revision fails the same way, and the new one may go on failing.
    check("PpPpPppp", Verdict::Passing);
    check(&format!("PpPpPppp{}", "P".repeat(100)), Verdict::Passing);
    check(&format!("{}{}ppp", ".".repeat(2_000), "P".repeat(200)), Verdict::Passing);
    check(&format!("{}{}{}", ".".repeat(2_000), "P".repeat(200), "o".repeat(60)), Verdict::Bad);
    check(&format!("PPPppp{}", "Gg".repeat(20)), Verdict::Bad);
}

#[test]
fn a_suspicion_of_one_path_counts_only_with_a_comparison_or_without_any_success() {
    let web: Name = "web".parse().unwrap();
    for (answers, verdict, is_untested) in [
        ("XXX.ooo", Verdict::Suspect, true),
        ("XXX....Pooo", Verdict::Suspect, true),
        (",XXX", Verdict::Suspect, true),
        ("XXX", Verdict::Suspect, false),
        (",PPPo", Verdict::Suspect, false),
        (",XXXP", Verdict::Suspect, false),
        (",XXXPooo", Verdict::Bad, false),
    ] {
        let sum = &combine(&gate(), &[(&web, &evidence(tally(0, 100), answers))])[&web];
        assert_eq!((sum.verdict, sum.is_untested), (verdict, is_untested), "{answers}");
    }
}

#[test]
fn excused_failures_leave_the_totals() {
    let found = evidence(tally(0, 1_000), "PpPpPppp.");
    assert_eq!((found.new_total, found.old_total, found.shared, found.failure), (tally(0, 1), tally(5, 5), 3, None));
}

#[test]
fn gateways_are_judged_together() {
    let (web, api) = ("web".parse::<Name>().unwrap(), "api".parse::<Name>().unwrap());
    let check = |of_web: &[&str], of_api: &str, expected: Verdict| {
        let all: Vec<_> = of_web.iter().map(|answers| (&web, *answers)).chain([(&api, of_api)]).collect();
        let all: Vec<_> = all.into_iter().map(|(name, answers)| (name, evidence(tally(0, 100), answers))).collect();
        let gateways: Vec<_> = all.iter().map(|(name, evidence)| (*name, evidence)).collect();
        assert_eq!(combine(&gate(), &gateways)[&web].verdict, expected, "{of_web:?} {of_api}");
    };
    let good = ".".repeat(500);
    check(&["G", "G", "G"], "", Verdict::Bad);
    check(&["GGG", ".."], "", Verdict::Bad);
    check(&["GGG", &good], "", Verdict::Passing);
    check(&[&format!("{}GGGGGG", ".".repeat(14)), &good], "", Verdict::Bad);
    check(&["P", "P", "P"], "", Verdict::Suspect);
    check(&["Pp", "Pp", "Pp"], "", Verdict::Passing);
    check(&["PPP"], "", Verdict::Suspect);
    check(&["PPPp"], "", Verdict::Passing);
    check(&["PPP"], "PPPppp", Verdict::Passing);
}

/// The releases among a thousand that are condemned, each with 2,000 requests through three gateways. A tenth of them
/// are the trial. Half of the requests are safe.
fn rollbacks(old_percent: u64, new_percent: u64) -> usize {
    let mut seed = 0x2545_F491_4F6C_DD1D_u64;
    let mut draw = move |below: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % below
    };
    let name: Name = "web".parse().unwrap();
    let failure = || FailedRequest { id: String::new(), request: String::new(), result: String::new() };
    let is_condemned = |_: &usize| {
        let mut gateways = [(); 3].map(|()| Evidence::new(tally(2 * old_percent as u32, 200)));
        for number in 0..2_000 {
            let evidence = &mut gateways[number % 3];
            let (is_safe, new_fails, failed) = (draw(2) == 0, draw(100) < new_percent, draw(100) < old_percent);
            let is_old = evidence.verdict != Verdict::Passing || number < 200 && number % 2 == 0;
            let answer = match (new_fails, is_safe, failed) {
                _ if is_old => Answer::Old { failed, is_safe },
                (false, ..) => Answer::New { is_safe },
                (true, false, _) => Answer::Unconfirmed { failure: failure(), is_safe, was_counted: false },
                (true, true, false) => Answer::Confirmed { failure: failure(), has_hung: false },
                (true, true, true) => Answer::Shared,
            };
            evidence.record(&gate(), u64::from(is_safe), answer);
            if !is_old && new_fails && is_safe {
                evidence.record(&gate(), u64::from(is_safe), Answer::Old { failed, is_safe });
            }
            if new_fails && combine(&gate(), &gateways.each_ref().map(|one| (&name, one)))[&name].verdict == Verdict::Bad {
                return true;
            }
        }
        combine(&gate(), &gateways.each_ref().map(|one| (&name, one)))[&name].verdict != Verdict::Passing
    };
    (0..1_000).filter(is_condemned).count()
}

#[test]
fn chance_condemns_no_release_and_excuses_none() {
    assert_eq!(rollbacks(0, 2), 0);
    assert_eq!(rollbacks(2, 2), 0);
    assert_eq!(rollbacks(2, 20), 1_000);
    assert_eq!(rollbacks(2, 100), 1_000);
}

#[test]
fn an_inherited_failure_neither_counts_nor_excuses_others() {
    let web: Name = "web".parse().expect("a name");
    for (answers, expected) in [(",III,III", Verdict::Passing), (",IIIXXX", Verdict::Suspect)] {
        assert_eq!(combine(&gate(), &[(&web, &evidence(tally(0, 0), answers))])[&web].verdict, expected, "{answers}");
    }
}

/// The revisions run on different nodes.
#[test]
fn a_crash_loop_condemns_a_revision_unless_the_old_one_had_it_too() {
    let web: Name = "web".parse().expect("a name");
    for (crashes, old_crashes, verdict, is_stalled) in [
        (0, 0, Verdict::Passing, false),
        (2, 0, Verdict::Passing, true),
        (3, 0, Verdict::Bad, false),
        (3, 2, Verdict::Bad, false),
        (1, 3, Verdict::Passing, false),
        (9, 3, Verdict::Passing, false),
    ] {
        let nodes = [Evidence { crashes, ..Evidence::default() }, Evidence { old_crashes, ..Evidence::default() }];
        let sum = &combine(&gate(), &[(&web, &nodes[0]), (&web, &nodes[1])])[&web];
        assert_eq!((sum.verdict, sum.is_stalled), (verdict, is_stalled), "{crashes} {old_crashes}");
    }
}
