//! The operations of `bench growth`.

use super::{
    Operation, Work,
    programs::{
        Call::{self, Beside, Broadcast, Cold, Echo, Get, Warm},
        Language::{self, Go, JavaScript, Python, Rust},
    },
    scripts::{Interface, Script},
};

/// The name for `--only`, the language, the description, the usual N, and the call. Operations of one language share a process.
#[rustfmt::skip]
const CALLS: &[(&str, Language, &str, u32, Call)] = &[
    ("scan-down", Python, "uncached descending scan of N MB of SQLite on a Volume", 10, Cold { prepare: "fill", path: "scan-down" }),
    ("scan-up", Python, "uncached ascending scan of N MB", 10, Cold { prepare: "fill", path: "scan-up" }),
    ("lookups", Python, "2,000 lookups in N MB", 10, Warm { prepare: "fill", path: "lookups" }),
    ("reread", Python, "rereading N files of 1 kB on a Volume", 1_000, Warm { prepare: "write-files", path: "read-files" }),
    ("commits", Python, "N commits of SQLite on a Volume", 100, Get("commits")),
    ("python-rows", Python, "streaming N rows with WSGI", 10_000, Get("rows")),
    ("python-json", Python, "JSON of N objects", 5_000, Get("json")),
    ("decimals", Python, "N prices with `Decimal`", 5_000, Get("decimals")),
    ("beside-timers", JavaScript, "200 requests beside N timers", 1_000, Beside("keep-timers")),
    ("timers", JavaScript, "setting and clearing N timers", 1_000, Get("timers")),
    ("parameters", JavaScript, "N `url.searchParams.append`", 200, Get("parameters")),
    ("dates", JavaScript, "N `toLocaleDateString`", 1_000, Get("dates")),
    ("numbers", JavaScript, "N `toLocaleString` of numbers", 1_000, Get("numbers")),
    ("javascript-rows", JavaScript, "streaming N rows", 10_000, Get("rows")),
    ("sort", JavaScript, "sorting N names with `localeCompare`", 1_000, Get("sort")),
    ("hashes", JavaScript, "N `createHash` of short strings", 2_000, Get("hashes")),
    ("clone", JavaScript, "`structuredClone` of N objects", 2_000, Get("clone")),
    ("broadcast", JavaScript, "opening N WebSockets of `ws`, and 20 broadcasts", 50, Broadcast),
    ("go-json", Go, "JSON of N objects", 5_000, Get("json")),
    ("template", Go, "`html/template` with N rows", 2_000, Get("template")),
    ("goroutines", Go, "N goroutines that send to a channel", 2_000, Get("goroutines")),
    ("events", Go, "N server-sent events, each flushed", 2_000, Get("events")),
    ("rust-json", Rust, "JSON of N objects", 5_000, Get("json")),
    ("tasks", Rust, "N tasks of Tokio that sleep", 5_000, Get("tasks")),
    ("rust-rows", Rust, "streaming N rows with axum and `listen`", 10_000, Get("rows")),
    ("echo", Rust, "N round trips on a WebSocket", 1_000, Echo),
];

/// The name for `--only`, the description, the usual N, and the scripts.
#[rustfmt::skip]
const COMMANDS: &[(&str, &str, u32, Script)] = &[
    ("site", "`apply` of an unchanged site with N files of 8 kB", 1_000, Script {
        prepare: "files site $N 8000; app site 'source: ./site' | deploy",
        work: "shoal apply",
        check: "printed 1 unchanged",
        baseline: ("`sha256sum`", "sha256sum site/*"),
    }),
    ("import-files", "`volume import` of N files of 1 kB", 1_000, Script {
        prepare: "volume $N 1000",
        work: "shoal volume import notes data.tar",
        check: "shoal volume export notes copy.tar; same_files copy.tar",
        baseline: ("`tar`", "mkdir plain; tar -xf data.tar -C plain"),
    }),
    ("import", "`volume import` of a file of N MB", 10, Script {
        prepare: "volume 1 ${N}000000",
        work: "shoal volume import notes data.tar",
        check: "shoal volume export notes copy.tar; same_files copy.tar",
        baseline: ("`tar`", "mkdir plain; tar -xf data.tar -C plain"),
    }),
    ("export", "`volume export` of a file of N MB", 10, Script {
        prepare: "volume 1 ${N}000000; shoal volume import notes data.tar",
        work: "shoal volume export notes copy.tar",
        check: "same_files copy.tar",
        baseline: ("`tar`", "tar -cf plain.tar data"),
    }),
    ("snapshot", "`snapshot save` with a Volume of N MB", 10, Script {
        prepare: "volume 1 ${N}000000; shoal volume import notes data.tar",
        work: "unset SHOAL_SERVER; shoal snapshot save saved --with-keys --data-dir $DATA",
        check: "shoal snapshot restore saved --data-dir restored --drill; [ $(wc -c < saved) -gt $((N * 750000)) ]",
        baseline: ("`tar`", "tar -cf plain.tar data"),
    }),
    ("init", "`init` in a project with N modules of 8 kB", 200, Script {
        prepare: "mkdir lib; for at in $(seq $N); do seq -f 'export const value%g = await load();' 210 > lib/$at.js; done
                  echo {} > package.json; echo 'require(\"node:http\").createServer().listen(3000);' > server.js",
        work: "shoal init --name shop --no-check",
        check: "grep 'componentize server.js' app.yaml",
        baseline: ("`grep`", "grep -rE 'listen|sqlite' ."),
    }),
    ("why", "`why` of a URL among N apps", 30, Script {
        prepare: "apps \"$HELLO\" | deploy",
        work: "shoal why http://app-1.localhost/",
        check: "grep app-1/web output",
        baseline: ("`get app`", "shoal get app app-1"),
    }),
    ("profile", "`profile` for 3 s, with N requests that compute", 200, Script {
        prepare: "app busy \"source: $GUESTS/busy.wasm\" | deploy",
        work: "shoal profile busy/web --for 3s & sleep 0.2; requests busy > /dev/null; wait $!",
        check: "printed 1 three_parts",
        baseline: ("the requests", "requests busy"),
    }),
    ("refresh", "`rollout refresh` of a dependency in N apps", 5, Script {
        prepare: "push_library a; apps \"$(wiki $LIBRARY)\" | deploy; push_library b",
        work: "shoal rollout refresh $LIBRARY --yes --untested --batch $N",
        check: "printed 1 \"refreshed $N app\"",
        baseline: ("`apply`", "push_library c; shoal apply --no-gate"),
    }),
    ("job", "`job run` with N tasks", 50, Script {
        prepare: "object Job work \"source: $GUESTS/task.wasm, args: [print, done], suspend: true,
                  completions: $N, parallelism: 2\" | deploy",
        work: "shoal job run work",
        check: "printed $N done",
        baseline: ("N processes", "seq $N | xargs -n 1 -P 2 echo"),
    }),
];

/// Requests to the gateway, in the same form.
#[rustfmt::skip]
const REQUESTS: &[(&str, &str, u32, Script)] = &[
    ("next", "N requests through a middleware with `next`", 500, Script {
        prepare: "{ app wiki \"source: $GUESTS/wiki_login.wasm, env: {USER: ana, PASSWORD: word}, next: page\" \"page: {$HELLO}\"
                  app hello \"$HELLO\"; } | deploy; N=1 requests wiki --user ana:word; N=1 requests hello",
        work: "requests wiki --user ana:word",
        check: "printed $N Hello",
        baseline: ("without it", "requests hello"),
    }),
    ("uses", "N requests to a component with `uses`", 500, Script {
        prepare: "{ app wiki \"$(wiki $GUESTS/wiki_markdown.wasm)\"; app hello \"$HELLO\"; } | deploy
                  N=1 requests wiki; N=1 requests hello",
        work: "requests wiki",
        check: "printed $N '<h1>Wiki'",
        baseline: ("`hello`", "requests hello"),
    }),
];

/// Requests to the API, in the same form.
#[rustfmt::skip]
const API_CALLS: &[(&str, &str, u32, Script)] = &[
    ("put", "setting N keys of a Store", 200, Script {
        prepare: "store",
        work: "repeat $N $KEYS/ --request PUT --data cart",
        check: "repeat $N $KEYS/ --write-out '\\n' > output; printed $N ^cart$",
        baseline: ("`/healthz`", "repeat $N $API/healthz?"),
    }),
    ("publish", "publishing N messages", 200, Script {
        prepare: "object Queue shop 'topics: {orders: {}}' | deploy",
        work: r#"repeat $N $API/v1/namespaces/default/queues/shop/topics/orders/messages# --json '{"body": "order"}' -w '\n'"#,
        check: "printed $N '\"duplicate\":false'",
        baseline: ("`/healthz`", "repeat $N $API/healthz?"),
    }),
    ("list", "listing N apps 50 times", 30, Script {
        prepare: "apps \"$HELLO\" | deploy; store; repeat 1 $API/v1/apps# | shoal store set shop/carts apps",
        work: "repeat 50 $API/v1/apps# --write-out '\\n'",
        check: "printed 50 \"app-$N.localhost\"",
        baseline: ("the same bytes from a Store", "repeat 50 $KEYS/apps#"),
    }),
];

pub fn operations() -> impl Iterator<Item = Operation> {
    let calls = CALLS.iter().map(|&(name, language, description, size, call)| Operation {
        name,
        description,
        size,
        work: Work::Call(language, call),
    });
    let tables = [(Interface::Cli, COMMANDS), (Interface::Gateway, REQUESTS), (Interface::Api, API_CALLS)];
    calls.chain(tables.into_iter().flat_map(|(interface, table)| {
        table.iter().map(move |&(name, description, size, script)| Operation {
            name,
            description,
            size,
            work: Work::Script(interface, script),
        })
    }))
}
