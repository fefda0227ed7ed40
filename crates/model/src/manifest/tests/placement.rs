//! `placement` and `resources.cpu`.

use super::*;
use crate::placement::Taint;

fn with(web: &str) -> String {
    outcome(
        &(hello(&format!("{{source: ./a.wasm, {web}}}"))
            + "    db: {source: ./a.wasm, placement: {antiAffinity: [cache]}}\n    cache: {source: ./a.wasm}\n"),
        None,
        &[],
    )
}

#[test]
fn rules_are_printed_as_written() {
    for (fields, expected) in [
        ("placement: {spread: []}", "spread: []"),
        ("placement: {spread: [zone, node]}", "spread: - zone - node"),
        ("placement: {affinity: [db, users/api]}", "affinity: - db - users/api"),
        ("placement: {antiAffinity: [web]}", "antiAffinity: - web"),
        ("placement: {tolerations: [{key: batch}, {key: team, value: db}]}", "tolerations: - key: batch - key: team value: db"),
        ("placement: {priority: 1000}", "priority: 1000"),
        ("resources: {cpu: 0.5}", "cpu: 500m"),
    ] {
        let printed = with(fields).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(printed.starts_with("apiVersion") && printed.contains(expected), "{fields}: {printed}");
    }
}

#[test]
fn wrong_rules_get_one_error_with_a_remedy() {
    let many = format!("placement: {{antiAffinity: [{}]}}", ["other/db"; 65].join(", "));
    for (fields, message, help) in [
        ("placement: {spread: [zone, zone]}", "has a duplicate entry", "at most once"),
        ("placement: {spread: [rack]}", "must be one of node, zone, region", "help"),
        ("placement: {affinity: [dbb]}", "names `dbb`, and the app has no such component", "did you mean `db`?"),
        ("placement: {antiAffinity: [hello/users]}", "the app has no such component", "APP/COMPONENT"),
        ("placement: {antiAffinity: [team/shop/db]}", "`team/shop/db` is not a component", "stay within a namespace"),
        ("placement: {affinity: [web]}", "which is the component itself", "spread: []"),
        ("placement: {affinity: [db], antiAffinity: [hello/db]}", "`antiAffinity` keeps the two apart", "remove one"),
        ("placement: {tolerations: [{key: team=db}]}", "`team=db` is not the key of a taint", "{key: team, value: db}"),
        ("placement: {priority: 1001}", "it must be 0 to 1000", "help"),
        ("placement: {spread: [zone]}, scale: {perNode: true}", "are mutually exclusive", "no node to prefer"),
        ("placement: {regions: all}, scale: {perNode: true}", "are mutually exclusive", "no node to prefer"),
        ("placement: {regions: load, spread: [region]}", "are mutually exclusive", "both choose the regions"),
        ("links: {store: {a: {to: s, bucket: b, maxAge: 1m}}}", "needs `reads: local`", "other reads always see every acknowledged write"),
        ("links: {store: {a: {to: s, bucket: b, reads: local, maxAge: 1s}}}", "maxAge` of component `web` is 1s", "5s or more"),
        ("resources: {cpu: 0}", "`resources.cpu` of component `web` is 0", "write 1m to 1024"),
        (&many, "has 65 entries, and the limit is 64", "one label or taint"),
    ] {
        let output = with(fields);
        assert_eq!(output.matches("error[").count(), 1, "{output}");
        assert!(output.contains(message) && output.contains(help), "{output}");
    }
}

#[test]
fn taints_are_labels_with_a_prefix() {
    for text in ["batch", "team=db"] {
        let labels = [Taint::parse(text).expect("a taint").label(), ("disk".to_owned(), "ssd".to_owned())].into();
        assert_eq!(Taint::among(&labels).map(|taint| taint.to_string()).collect::<Vec<_>>(), [text]);
    }
    for wrong in ["", "=db", "a b", "team=db:NoSchedule"] {
        assert!(Taint::parse(wrong).is_err_and(|help| help.contains("KEY=VALUE or KEY")), "{wrong}");
    }
}
