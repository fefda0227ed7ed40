//! What holds for every text and every app: nothing panics, and what is printed is read back.

use proptest::{collection, option, prelude::*};

use super::*;
use crate::{
    app::{AppSpec, Component, FileMount, Resources, Source},
    egress::Egress,
    health::{Health, HttpCheck},
    id::{Digest, Index, Name},
    kinds::{Build, Metadata},
    links::Links,
    placement::{Constraints, Toleration},
    quantity::{Bytes, Millis, Percent},
    reuse::{Reuse, ReuseMode},
    rollout::{self, Gate, RolloutSpec, Step},
    routing::route::{Https, Route, RouteTls},
    scale::{AutoScale, Concurrency, Scale},
};

fn name() -> impl Strategy<Value = Name> {
    "[a-z0-9]([-a-z0-9]{0,8}[a-z0-9])?".prop_map(|name| name.parse().expect("the pattern makes names"))
}

/// Text that YAML could take for something else, and any text at all.
fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        "[a-zA-Z0-9_]{1,8}",
        "[ -~\u{a0}-\u{2ff}\n\t]{0,24}",
        Just(String::new()),
        proptest::sample::select(vec![
            "no",
            "true",
            "null",
            "~",
            "1.10",
            "0x1f",
            "1e3",
            "- a",
            "a: b",
            "#",
            "${var.x}",
            "$${var.x}",
            "---",
            "*a",
            "&a",
            "!t",
            "|",
            "'",
            "\"",
            "{",
            "<<"
        ])
        .prop_map(str::to_owned),
    ]
}

fn texts() -> impl Strategy<Value = BTreeMap<String, String>> {
    collection::btree_map("[A-Za-z_.-]{1,8}|no|1|~", text(), 0..4)
}

fn route(index: usize) -> impl Strategy<Value = Route> {
    let methods = proptest::sample::subsequence(vec!["DELETE".to_owned(), "GET".to_owned(), "POST".to_owned()], 0..3);
    let headers = collection::btree_map("x-[a-z]{1,4}", "[ -~]{0,8}", 0..3);
    let times = (1..=3_600_000_u64, 1..=86_400_000_u64, 0..=(64_u64 << 30));
    // Only the value that is not the default.
    let secure = proptest::sample::select(vec![(false, None), (false, Some(Https::Redirect)), (true, None), (true, Some(Https::Both))]);
    (any::<bool>(), any::<bool>(), methods, headers, option::of("(/[a-z]{1,3}){1,3}"), times, secure).prop_map(
        move |(wild, exact, methods, headers, rewrite, (timeout, idle_timeout, max_body), (tls, https))| Route {
            host: format!("{}h{index}.example", if wild { "*." } else { "" }),
            path: "/v1".to_owned(),
            exact,
            parameters: false,
            methods,
            headers,
            rewrite,
            timeout: Millis(timeout),
            tls: tls.then(|| RouteTls::Secret(crate::routing::route::TlsSecret { secret: "web".parse().expect("a name") })),
            auth: Default::default(),
            rate_limit: None,
            cors: None,
            response_headers: BTreeMap::new(),
            redirect: None,
            compress: exact,
            hash_by: None,
            allow_headers: Vec::new(),
            websocket: false,
            https,
            idle_timeout: Millis(idle_timeout),
            max_body: Bytes(max_body),
        },
    )
}

/// What was there from the start stays one tuple; these came later.
fn abilities() -> impl Strategy<Value = (Vec<FileMount>, Option<Reuse>, Egress)> {
    let digest = any::<[u8; 32]>().prop_map(|bytes| Source::Digest { digest: Digest(bytes), from: Digest(bytes).to_string() });
    let file = (prop_oneof![digest, "\\./[a-z ]{1,8}".prop_map(Source::File)], "/[a-z]{1,9}");
    let files = collection::btree_map(Just(()), file, 0..2)
        .prop_map(|files| files.into_values().map(|(source, to)| FileMount { source, to }).collect());
    let mode = option::of(proptest::sample::select(vec![ReuseMode::Fresh, ReuseMode::Serial, ReuseMode::Concurrent]));
    let reuse = (mode, option::of(1..9_u32), 1..99_u32, 0..300_u32, option::of((1..9_999_u64).prop_map(Millis)))
        .prop_map(|(mode, sandboxes, max_concurrent, max_requests, max_age)| Reuse {
            mode,
            sandboxes,
            max_concurrent,
            max_requests,
            max_age,
            keep_running: None,
        })
        .prop_filter("the defaults are left out", |reuse| *reuse != Reuse::default());
    let rule = "https?://([a-z]{1,5}\\.[a-z]{2}|\\*\\.[a-z]{2}|10\\.0\\.0\\.[0-9]|10\\.1\\.0\\.0/16|\\[2001:db8::[1-9]\\]):[1-9][0-9]{0,3}";
    let egress = collection::btree_set(rule.prop_map(|rule| rule.parse().expect("the pattern makes rules")), 0..4)
        .prop_map(|rules| Egress::allowing(rules.into_iter().collect()));
    (files, option::of(reuse), egress)
}

fn scale() -> impl Strategy<Value = Scale> {
    let concurrency = prop_oneof![(1..=100_u32).prop_map(Concurrency::Requests), (1..=100_u32).prop_map(Concurrency::Percent)];
    let auto = (0..10_u32, 10..1_000_u32, concurrency, 0..100_000_u64).prop_map(|(min, max, concurrency, down_after)| AutoScale {
        min,
        max,
        concurrency,
        down_after: Millis(down_after),
    });
    prop_oneof![
        Just(Scale::Unset),
        Just(Scale::PerNode),
        (0..=1_000_u32).prop_map(|instances| Scale::Fixed { instances }),
        auto.prop_map(Scale::Auto),
    ]
}

fn operation() -> impl Strategy<Value = (Option<Health>, Constraints)> {
    let check = ("/[a-z?=]{0,8}", 100..9_999_u64, 1..9_999_u64, 1..9_u32).prop_map(|(path, interval, timeout, unhealthy_after)| Health {
        http: HttpCheck { path, interval: Millis(interval), timeout: Millis(timeout), unhealthy_after },
    });
    let placement = (collection::btree_map("[a-z./]{1,6}", text(), 0..3), any::<Option<bool>>());
    let avoided = collection::vec("other/[a-z]{1,3}".prop_map(|text| text.parse().expect("a component")), 0..3);
    let tolerations = collection::vec(("[a-z]{1,4}", option::of(text())).prop_map(|(key, value)| Toleration { key, value }), 0..3);
    let placement =
        (placement, avoided, tolerations, 0..3_u32).prop_map(|((node_selector, rebalance), anti_affinity, tolerations, priority)| {
            Constraints { node_selector, rebalance, anti_affinity, tolerations, priority, ..Constraints::default() }
        });
    (option::of(check), placement)
}

fn component(index: usize) -> impl Strategy<Value = Component> {
    let build = option::of((text(), "[a-z]{1,5}", collection::vec("[a-z]{1,5}", 0..3)).prop_map(|(command, dir, watch)| Build {
        command,
        dir,
        watch,
    }));
    let source = prop_oneof![
        any::<[u8; 32]>().prop_map(|bytes| Source::Digest { digest: Digest(bytes), from: Digest(bytes).to_string() }),
        "\\./[a-z ]{1,8}\\.wasm".prop_map(Source::File),
    ];
    let routes = (route(2 * index), route(2 * index + 1)).prop_map(|(one, other)| vec![one, other]);
    let memory = (1_u64 << 20)..=(256 << 20);
    (source, build, texts(), texts(), collection::vec(text(), 0..3), routes, (memory, scale()), abilities(), operation()).prop_map(
        |(source, build, env, config, args, routes, (memory, scale), (files, reuse, egress), (health, placement))| Component {
            spin: None,
            next: None,
            uses: BTreeMap::new(),
            listen: None,
            volume: None,
            upstream: None,
            config_from: None,
            secrets: BTreeMap::new(),
            source,
            build,
            env,
            config,
            args,
            files,
            routes,
            scale,
            resources: Resources { memory: Bytes(memory), ..Resources::default() },
            reuse,
            egress,
            links: Links::default(),
            triggers: None,
            health,
            placement,
        },
    )
}

fn rollout() -> impl Strategy<Value = RolloutSpec> {
    let strategy = proptest::sample::select(vec![rollout::Strategy::Rolling, rollout::Strategy::Canary, rollout::Strategy::BlueGreen]);
    let step = (0..=100_u8, option::of((0..9_999_999_u64).prop_map(Millis))).prop_map(|(weight, hold)| Step { weight, hold });
    let gate = ((0..=100_u32).prop_map(Percent), 1..9_u32, 1..=limits::GATE_REQUESTS_MAX).prop_map(|(errors, factor, requests)| Gate {
        errors,
        factor,
        requests,
    });
    let any_rollout = (strategy, collection::vec(step, 0..4), 0..=limits::WATCH_MAX.0, gate, any::<bool>()).prop_map(
        |(strategy, mut steps, watch, gate, auto_rollback)| {
            steps.retain(|_| strategy == rollout::Strategy::Canary);
            steps.sort_by_key(|step| step.weight);
            RolloutSpec { strategy, steps, watch: Millis(watch), gate, auto_rollback }
        },
    );
    prop_oneof![Just(RolloutSpec::default()), any_rollout]
}

fn app() -> impl Strategy<Value = App> {
    let labels = collection::btree_map("[a-z]{1,6}", "[a-zA-Z0-9 ]{0,8}", 0..3);
    let metadata = (name(), name(), labels, texts(), any::<bool>(), option::of(any::<u64>())).prop_map(
        |(name, namespace, labels, annotations, protected, version)| Metadata {
            name,
            namespace,
            labels,
            annotations,
            protected,
            resource_version: version.map(Index),
        },
    );
    let components = (collection::btree_set(name(), 1..3), component(0), component(1))
        .prop_map(|(names, one, other)| names.into_iter().zip([one, other]).collect::<BTreeMap<_, _>>());
    (metadata, components, rollout())
        .prop_map(|(metadata, components, rollout)| App { metadata, spec: AppSpec { components, rollout, job: None } })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn what_is_printed_is_read_back(app in app()) {
        let text = to_yaml(&app);
        let parsed = parse(&text, "app.yaml", &BTreeMap::new());
        prop_assert_eq!(parsed, Ok(vec![Document::App(app)]), "{}", text);
    }

    #[test]
    fn arbitrary_text_does_not_panic(text in "(\\PC|[\n\t:{}\\[\\]&*!|>'\"#%@`,?-])*", given in texts()) {
        let parsed = parse(&text, "app.yaml", &given);
        if let Err(problems) = parsed {
            prop_assert!(!problems.is_empty());
            render(&problems, |_| Some(text.clone()), true);
        }
    }

    /// A manifest with one piece replaced: most texts above are no YAML, these nearly all are.
    #[test]
    fn damaged_manifests_do_not_panic(at in any::<prop::sample::Index>(), cut in 0..12_usize, piece in text()) {
        let whole: Vec<char> = include_str!("drones.yaml").chars().collect();
        let at = at.index(whole.len());
        let rest = &whole[(at + cut).min(whole.len())..];
        let text: String = whole[..at].iter().copied().chain(piece.chars()).chain(rest.iter().copied()).collect();
        let problems = parse(&text, "drones.yaml", &BTreeMap::new()).expect_err("the drone tracker asks for what is not built");
        render(&problems, |_| Some(text.clone()), false);
    }
}
