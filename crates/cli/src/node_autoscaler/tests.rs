//! Decisions for clusters that are written as a few words.

use api::v1::{JoinRole, JoinTokenView};
use model::id::Timestamp;

use super::{record::Purpose, *};

const SETTINGS: Settings = Settings {
    min: 2,
    max: 5,
    add_after: Duration::from_secs(10),
    remove_after: Duration::from_secs(600),
    timeout: Duration::from_secs(300),
};

/// A single letter is an autoscaled machine.
fn name(word: &str) -> String {
    if word.len() == 1 { format!("auto-0000000{word}") } else { word.to_owned() }
}

/// Items such as `a drained running=2`, `adding b valid`, `wants 3 yes` and `mass-silence`, beside two servers.
fn cluster(text: &str) -> Snapshot {
    let (mut capacity, mut tokens) = (CapacityView::default(), Vec::new());
    let mut token = |purpose: Purpose, machine: &str, uses: u32| {
        let (note, expires_at) = (purpose.note(&name(machine)), Timestamp(0).into());
        tokens.push(JoinTokenView { id: note.clone(), role: JoinRole::Worker, expires_at, uses_left: Some(uses), by: String::new(), note });
    };
    for item in ["s1", "s2"].into_iter().chain(text.split(", ").filter(|item| !item.is_empty())) {
        match item.split(' ').collect::<Vec<_>>()[..] {
            ["mass-silence"] => capacity.mass_silence = true,
            ["removing", machine] => token(Purpose::Removing, machine, 1),
            ["adding", machine, state] => {
                token(Purpose::Adding, machine, 1);
                (state != "gone").then(|| token(Purpose::Join, machine, u32::from(state == "valid")));
            }
            ["wants", count, cure, ref region @ ..] => {
                let region = region.first().map(|region| (*region).to_owned());
                let (component, cure) = ("shop/web".parse().expect("an id"), serde_json::from_value(cure.into()).expect("a cure"));
                let (reason, lack) = ("waits for memory".to_owned(), "it is small".to_owned());
                capacity.shortages.push(ShortageView { component, revision: RevisionNumber(1), instances: 4, reason, cure, lack, region });
                capacity.nodes_wanted = count.parse().expect("a number");
            }
            ref words => {
                capacity.nodes.retain(|node| node.name != words[0]);
                capacity.nodes.push(node(words));
            }
        }
    }
    Snapshot::new(tokens, capacity)
}

fn node(words: &[&str]) -> CapacityNode {
    let count = |key: &str| words.iter().find_map(|word| word.strip_prefix(key)?.parse().ok()).unwrap_or(0);
    CapacityNode {
        name: name(words[0]),
        availability: if words.contains(&"drained") { NodeAvailability::Drained } else { NodeAvailability::Active },
        silent: words.contains(&"silent"),
        unsure: words.contains(&"unsure"),
        running: count("running="),
        stopping: count("stopping="),
        autoscaled: words[0].len() == 1,
        needed: words.contains(&"needed").then(|| "it is full".to_owned()),
    }
}

fn decide(autoscaler: &mut NodeAutoscaler, seconds: u64, text: &str) -> Decision {
    autoscaler.decide(&cluster(text), &BTreeSet::new(), Duration::from_secs(seconds))
}

#[track_caller]
fn expect(autoscaler: &mut NodeAutoscaler, seconds: u64, text: &str, expected: &str) {
    let brief = |action: &Action| match action {
        Action::Add { count, region: Some(region), .. } => format!("add {count} in {region}"),
        Action::Add { count, .. } => format!("add {count}"),
        Action::Drain { name, .. } => format!("drain {name}"),
        Action::Keep { name, .. } => format!("keep {name}"),
        Action::Remove { name, .. } => format!("remove {name}"),
        Action::Close { name, .. } => format!("close {name}"),
    };
    let actions: Vec<String> = decide(autoscaler, seconds, text).actions.iter().map(brief).collect();
    assert_eq!(actions.join(", ").replace("auto-0000000", ""), expected, "after {seconds} s of `{text}`");
}

#[test]
fn decides_by_what_has_lasted() {
    for (text, seconds, expected) in [
        ("", 9_999, ""),
        ("wants 2 yes", 9, ""),
        ("wants 2 yes", 10, "add 2"),
        ("wants 9 yes", 10, "add 3"),
        ("wants 1 unknown", 10, "add 1"),
        ("wants 0 unfit", 10, ""),
        ("wants 0 no", 10, ""),
        ("wants 2 yes, mass-silence", 10, ""),
        ("wants 2 yes, adding a valid", 10, ""),
        ("s2 silent", 0, "add 1"),
        ("s2 drained", 0, "add 1"),
        ("s2 unsure", 0, ""),
        // Whatever may exist counts for --max.
        ("wants 9 yes, a needed silent, adding b gone", 10, "remove b, add 1"),
        ("wants 9 yes, a needed, removing b, c needed drained, removing c", 10, "remove b, remove c"),
        ("adding a valid, a", 0, "close a"),
        ("adding a gone, a", 0, "close a"),
        ("adding a used", 0, "remove a"),
        ("adding a gone, mass-silence", 0, ""),
        ("adding s1 gone, removing s2", 999, ""),
        ("a", 599, ""),
        ("a", 600, "drain a"),
        ("a running=3, b running=1, c needed", 600, "drain b"),
        ("by-hand", 9_999, ""),
        ("a drained", 9_999, ""),
        ("a, s2 silent", 600, ""),
        ("a, s2 unsure", 600, ""),
        ("a, adding b valid", 600, ""),
        ("a needed silent", 299, ""),
        ("a needed silent", 300, "drain a"),
        ("a, b drained running=1, removing b", 600, ""),
        ("a, b drained, removing b", 600, "remove b"),
        // The last task of `b` may take hours.
        ("a, b drained stopping=1, removing b", 600, "drain a"),
        ("a drained stopping=1 silent, removing a", 299, ""),
        ("a drained stopping=1 silent, removing a", 300, "remove a"),
        ("a drained running=1 needed, removing a, wants 1 yes", 9, ""),
        ("a drained running=1 needed, removing a, wants 1 yes", 10, "keep a"),
        ("a drained stopping=1, removing a, s2 silent", 0, "keep a"),
        ("a drained needed, removing a, wants 1 yes", 10, "remove a, add 1"),
        ("a, removing a", 59, ""),
        ("a, removing a", 60, "close a"),
    ] {
        let mut autoscaler = NodeAutoscaler::new(SETTINGS);
        decide(&mut autoscaler, 0, text);
        expect(&mut autoscaler, seconds, text, expected);
    }
}

#[test]
fn waits_begin_again_after_a_break() {
    for interruption in ["a needed", "a, mass-silence"] {
        let mut autoscaler = NodeAutoscaler::new(SETTINGS);
        for (seconds, text, expected) in [(0, "a", ""), (599, interruption, ""), (600, "a", ""), (1_199, "a", ""), (1_200, "a", "drain a")]
        {
            expect(&mut autoscaler, seconds, text, expected);
        }
    }
}

#[test]
fn leaves_a_machine_alone_while_its_command_runs() {
    let running = [name("a")].into();
    for text in ["adding a gone", "adding a used, a", "a drained, removing a"] {
        assert_eq!(NodeAutoscaler::new(SETTINGS).decide(&cluster(text), &running, Duration::ZERO).actions, [], "{text}");
    }
}

#[test]
fn backs_off_after_failures() {
    let mut autoscaler = NodeAutoscaler::new(SETTINGS);
    let mut now = Duration::ZERO;
    let mut fail = || {
        let pause = autoscaler.record_failed_add(now);
        assert_eq!(autoscaler.record_failed_add(now), pause, "machines of one order fail together");
        now += pause;
        pause.as_secs()
    };
    assert_eq!([(); 8].map(|()| fail()), [5, 10, 20, 40, 80, 160, 300, 300]);
    expect(&mut autoscaler, 900, "wants 3 yes", "");
    expect(&mut autoscaler, 914, "wants 3 yes", "");
    expect(&mut autoscaler, 915, "wants 3 yes", "add 1");
    expect(&mut autoscaler, 920, "wants 2 yes, adding a used, a needed", "close a");
    expect(&mut autoscaler, 921, "wants 2 yes, a needed", "add 2");

    expect(&mut autoscaler, 1_000, "removing a", "remove a");
    autoscaler.record_failed_remove(&name("a"), Duration::from_secs(1_001));
    expect(&mut autoscaler, 1_005, "removing a", "");
    expect(&mut autoscaler, 1_006, "removing a", "remove a");
}

#[test]
fn undone_drain_doubles_the_next_wait() {
    let mut autoscaler = NodeAutoscaler::new(SETTINGS);
    let stuck = "a drained running=1 needed, removing a";
    for (seconds, text, expected) in [(0, stuck, ""), (10, stuck, "keep a"), (11, "a", ""), (1_210, "a", ""), (1_211, "a", "drain a")] {
        expect(&mut autoscaler, seconds, text, expected);
    }
}

#[test]
fn finds_out_once_that_a_machine_does_not_help() {
    let mut autoscaler = NodeAutoscaler::new(SETTINGS);
    let mut notes = |seconds, text| {
        let decision = decide(&mut autoscaler, seconds, text);
        (decision.actions.len(), decision.notes.into_values().collect::<String>())
    };
    let waits = "no machine for shop/web, which waits for memory";
    assert_eq!(notes(0, "wants 1 unknown"), (0, String::new()));
    assert_eq!(notes(10, "wants 1 unknown"), (1, String::new()));
    assert_eq!(notes(20, "wants 0 unfit, a"), (0, format!("{waits}; a new machine would not help: it is small")));
    assert_eq!(notes(700, "wants 1 unknown"), (0, format!("{waits}; the last machine did not help")));
    assert_eq!(notes(9_999, "wants 1 unknown").0, 0);
    let mut redeployed = cluster("wants 1 unknown");
    redeployed.capacity.shortages[0].revision = RevisionNumber(2);
    let actions = [10_000, 10_010].map(|seconds| autoscaler.decide(&redeployed, &BTreeSet::new(), Duration::from_secs(seconds)).actions);
    assert_eq!(actions, [vec![], vec![Action::Add { count: 1, region: None, why: "shop/web waits for memory".to_owned() }]]);
}

#[test]
fn change_begins_only_if_no_other_came_between() {
    let own = [Purpose::Removing.note(&name("a"))];
    let check = |now: &str, expected: bool| assert_eq!(cluster(now).follows_only(&cluster("a, b, removing c"), &own), expected, "{now}");
    check("a, b, removing c, removing a", true);
    check("a, b, removing a", true);
    check("a, b, removing c, removing a, removing b", false);
    check("a, b, removing c, removing a, adding d valid", false);
    check("a, b drained, removing c, removing a", false);
    check("a, removing c, removing a", false);
    check("a, b, d, removing c, removing a", false);
}

#[test]
fn adds_a_machine_for_a_region_only_where_it_would_be_there() {
    for (regions, text, expected) in [
        ("", "wants 0 unfit ap", ""),
        ("", "wants 1 yes ap", "add 1"),
        ("eu ap", "wants 0 unfit ap", "add 1 in ap"),
        ("eu ap", "wants 1 yes us", ""),
        ("eu ap", "wants 2 yes", "add 2"),
    ] {
        let mut autoscaler = NodeAutoscaler::new(SETTINGS).with_regions(regions.split_whitespace().map(str::to_owned).collect());
        expect(&mut autoscaler, 0, text, "");
        expect(&mut autoscaler, 10, text, expected);
        let names_flag = decide(&mut autoscaler, 10, text).notes.values().any(|note| note.contains("--regions"));
        assert_eq!(names_flag, expected.is_empty(), "{regions}: {text}");
    }
}

#[test]
fn stops_ordering_for_a_region_after_a_machine_has_joined_in_another() {
    let mut autoscaler = NodeAutoscaler::new(SETTINGS).with_regions(["ap".to_owned()].into());
    expect(&mut autoscaler, 0, "wants 0 unfit ap", "");
    expect(&mut autoscaler, 10, "wants 0 unfit ap", "add 1 in ap");
    expect(&mut autoscaler, 20, "wants 0 unfit ap, adding a used, a", "close a");
    let decision = decide(&mut autoscaler, 60, "wants 0 unfit ap, a");
    assert!(decision.actions.is_empty() && decision.notes.values().any(|note| note.contains("SHOAL_REGION")), "{decision:?}");
}
