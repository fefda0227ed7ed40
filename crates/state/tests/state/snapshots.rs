//! Golden bytes of snapshot records, and errors of a restore.

use std::{fmt::Write as _, io};

use expect_test::expect;
use model::id::{Index, PlacementId, RevisionNumber, Timestamp};
use state::{
    FOUNDER, State,
    command::{
        ApiRole, Change, CommandV1, ConfirmAuthority, CreateApiToken, NamespacePolicy, NodeRole, PlacementPhase, PlanStep, ReportStateHash,
        RevokeJoinToken, RotateAuthority, RotationPhase, SCHEMA, SealedBytes, SecretKind, Undo, UpdateStatus, UserCommand,
    },
};

use crate::support::{self, Cluster, TestApp, join_token, route, test_app};

/// A state with records of most kinds.
fn sample_state() -> State {
    let mut cluster = Cluster::new();
    cluster.request(Change::CreateJoinToken(join_token("w", NodeRole::Worker))).expect("makes a token");
    let token = CreateApiToken {
        id: support::token("ci"),
        secret_hash: [8; 32],
        name: "pipeline".into(),
        role: ApiRole::Deployer,
        namespace: Some("team".parse().expect("a name")),
        expires_at: Some(Timestamp(5_000)),
    };
    cluster.request(Change::CreateApiToken(token)).expect("makes a token");
    cluster.deploy(TestApp { protected: true, ..test_app("hello", 1, 1, &[route("h.test", "/")]) }).expect("deploys");
    let instance = || "hello/web.1".parse().expect("an instance");
    cluster.request(support::config("settings", &[("k", "v")])).expect("puts");
    cluster.request(support::secret("cert", SecretKind::Tls, &["tls.crt", "tls.key"])).expect("puts");
    let policy = NamespacePolicy { memory_bytes: Some(1 << 30), hosts: Some(vec!["h.test".into()]), ..NamespacePolicy::default() };
    cluster.request(support::namespace("team", policy)).expect("puts");
    let place = PlanStep::Place { instance: instance(), revision: RevisionNumber(1), node: FOUNDER };
    let wait = PlanStep::MarkPending { instance: instance(), reason: "why".into() };
    assert_eq!(cluster.apply_steps(vec![place, wait]), (2, 0));
    let failed = PlacementPhase::Failed { code: "E0301".into(), message: "no".into() };
    cluster
        .apply(CommandV1::UpdateStatus(UpdateStatus { at: Timestamp(3), node: FOUNDER, phases: vec![(PlacementId(1), failed)] }))
        .expect("observes");
    let undo = Change::Undo(Undo { app: support::app("hello"), to: None });
    let again = |change| {
        CommandV1::User(UserCommand {
            at: Timestamp(4),
            by: "ann".into(),
            token: Some("t1".parse().expect("an id")),
            from: "10.0.0.1:9".into(),
            key: Some("k".into()),
            change,
        })
    };
    cluster.apply(again(undo)).expect_err("there is no earlier revision");
    cluster.apply(again(Change::RevokeJoinToken(RevokeJoinToken { id: support::token("w") }))).expect("revokes");
    cluster.apply(CommandV1::ReportStateHash(ReportStateHash { node: FOUNDER, index: Index(0), hash: [5; 32] })).expect("attests");
    cluster.state
}

fn dump(state: &State) -> String {
    let mut text = String::new();
    for record in state.records() {
        for (number, line) in record.chunks(48).enumerate() {
            let hex: String = line.iter().map(|byte| format!("{byte:02x}")).collect();
            let shown: String = line.iter().map(|byte| if (0x20..0x7f).contains(byte) { char::from(*byte) } else { '.' }).collect();
            writeln!(text, "{} {hex:96} {shown}", if number == 0 { '-' } else { ' ' }).expect("writing to a string");
        }
    }
    text
}

#[test]
fn snapshot_records_match_golden_bytes() {
    expect![[r#"
        - 00000c020908                                                                                     ......
        - 000107070707070707070707070707070707010201020203040101                                           ...........................
        - 00020101610118e1d694acb62ce1dcc2e30d9d4ab3dbfe6a7333962fa194a8229f909e0410fe014bd0b2556b6d4451e0 ....a.......,......J...js3./...".......K..UkmDQ.
          c9f1d0cdd8b2d25c445efeb463dc18e09a569bc28f5c06000000000000fc00000040fbd00705302e312e300101010001 .......\D^..c....V...\...........@....0.1.0.....
        - 0004026369080808080808080808080808080808080808080808080808080808080808080808706970656c696e650101 ...ci.................................pipeline..
          047465616d01fb88130103616e6e03                                                                   .team......ann.
        - 00050568656c6c6f0409010101000001010377656201010000010b68656c6c6f2f7765622e3103776879             ...hello..........web......hello/web.1.why
        - 00060568656c6c6f010103616e6e56312031205b526f7574654b65795631207b20686f73743a2022682e74657374222c ...hello...annV1 1 [RouteKeyV1 { host: "h.test",
          20706174683a20222f222c2065786163743a2066616c73652c206d6574686f64733a205b5d2c20686561646572733a20  path: "/", exact: false, methods: [], headers: 
          5b5d207d5d0103776562477368613235363a303130313031303130313031303130313031303130313031303130313031 [] }]..webGsha256:010101010101010101010101010101
          3031303130313031303130313031303130313031303130313031303130313031303101fc00004006640106682e746573 0101010101010101010101010101010101....@.d..h.tes
          74012f0000000000000000477368613235363a3138323962393839333861653436383738303362353561393765353264 t./........Gsha256:1829b98938ae4687803b55a97e52d
          616537656163666133323533626163323838353338336165633834333261663361326300                         ae7eacfa3253bac2885383aec8432af3a2c.
        - 0007010b68656c6c6f2f7765622e31010108fc00004006020004054530333031026e6f03                         ....hello/web.1......@.....E0301.no.
        - 00080873657474696e677300000001016b0176010105                                                     ...settings.....k.v...
        - 000904636572740000000101010103616e6e0207746c732e63727407746c732e6b65790a010101010101010101010106 ...cert........ann..tls.crt.tls.key.............
        - 000a047465616d00000001fc00000040000000010106682e7465737400000107                                 ...team........@......h.test....
        - 000b01011400016111666f756e646564206120636c7573746572                                             .......a.founded a cluster
        - 000b020100000161106a6f696e6564206173206e6f64652d31                                               .......a.joined as node-1
        - 000b030102010568656c6c6f0568656c6c6f09723120627920616e6e                                         .......hello.hello.r1 by ann
        - 000b040119000873657474696e677306627920616e6e                                                     .......settings.by ann
        - 000b05011b0004636572741076657273696f6e203120627920616e6e                                         .......cert.version 1 by ann
        - 000b06011d00047465616d06627920616e6e                                                             .......team.by ann
        - 000b07020b010568656c6c6f0b68656c6c6f2f7765622e31077231206f6e2061                                 .......hello.hello/web.1.r1 on a
        - 000b08020e010568656c6c6f0b68656c6c6f2f7765622e3103776879                                         .......hello.hello/web.1.why
        - 000b09030d010568656c6c6f0b68656c6c6f2f7765622e310e4530333031206f6e20613a206e6f                   .......hello.hello/web.1.E0301 on a: no
        - 000c01020103616e6e0000066372656174650c6a6f696e2d746f6b656e2f7700                                 ......ann...create.join-token/w.
        - 000c02030103616e6e00000663726561746508746f6b656e2f636900                                         ......ann...create.token/ci.
        - 000c03040103616e6e0000066465706c6f79096170702f68656c6c6f00                                       ......ann...deploy.app/hello.
        - 000c04050103616e6e0000037075740f636f6e6669672f73657474696e677300                                 ......ann...put.config/settings.
        - 000c05060103616e6e0000037075740b7365637265742f6365727400                                         ......ann...put.secret/cert.
        - 000c06070103616e6e0000037075740e6e616d6573706163652f7465616d00                                   ......ann...put.namespace/team.
        - 000c070a0403616e6e010274310a31302e302e302e313a3904756e646f096170702f68656c6c6f010545303430323161 ......ann..t1.10.0.0.1:9.undo.app/hello..E04021a
          7070206068656c6c6f6020686173206e6f207265766973696f6e206265666f7265207231207468617420736572766564 pp `hello` has no revision before r1 that served
        - 000c080b0403616e6e010274310a31302e302e302e313a39067265766f6b650c6a6f696e2d746f6b656e2f7700       ......ann..t1.10.0.0.1:9.revoke.join-token/w.
        - 000df4daca35c548fd4562ef128b11339793040b4bdb2d46f93ec93ef48cd637d9ff004fce45bd94f865849aac716d35 .....5.H.Eb....3....K.-F.>.>...7...O.E...e...qm5
          cf66061d0b0177                                                                                   .f....w
        - 000e00010505050505050505050505050505050505050505050505050505050505050505                         ....................................
        - 000f1d                                                                                           ...
    "#]].assert_eq(&dump(&sample_state()));
}

#[test]
fn empty_state_has_two_records() {
    let empty = State::empty();
    expect![[r#"
        - 000000010000                                                                                     ......
        - 000f01                                                                                           ...
    "#]]
    .assert_eq(&dump(&empty));
    let restored = State::restore(&mut empty.records().map(Ok)).expect("the snapshot is valid");
    assert_eq!(restored.hash(), empty.hash());
}

type Records = Vec<io::Result<Vec<u8>>>;

/// The error text of a restore.
fn restore_error(records: Records) -> String {
    match State::restore(&mut records.into_iter()) {
        Ok(state) => format!("restored at {}", state.index()),
        Err(error) => error.to_string(),
    }
}

#[test]
fn restore_refuses_incomplete_or_reordered_records() {
    let state = sample_state();
    let records = || state.records().map(Ok).collect::<Records>();
    let with = |change: &dyn Fn(&mut Records)| {
        let mut changed = records();
        change(&mut changed);
        restore_error(changed)
    };
    let errors = [
        with(&|_| ()),
        with(&|all| drop(all.pop())),
        with(&|all| all.clear()),
        with(&|all| drop(all.remove(0))),
        with(&|all| drop(all.remove(3))),
        with(&|all| all.swap(1, 2)),
        with(&|all| all.insert(3, Ok(all[2].as_ref().expect("a record").clone()))),
        with(&|all| all.push(Ok(vec![0, 0]))),
        with(&|all| all[4].as_mut().expect("a record").push(0)),
        with(&|all| all[4] = Ok(vec![9])),
        with(&|all| all[4] = Err(io::Error::other("torn"))),
        // Without its app, and with a matching count.
        with(&|all| {
            drop(all.remove(5));
            let last = all.len() - 1;
            let count = u8::try_from(all.len() - 1).expect("few");
            *all[last].as_mut().expect("a record").last_mut().expect("a byte") = count;
        }),
    ];
    expect![[r#"
        restored at 12
        a snapshot ends after 29 records, before its last one
        a snapshot ends after 0 records, before its last one
        record 1 of a snapshot is out of order
        record 29 of a snapshot is a duplicate, or has a wrong count
        record 3 of a snapshot is out of order
        record 4 of a snapshot is a duplicate, or has a wrong count
        record 31 of a snapshot is not one this version of shoal reads
        record 5 of a snapshot is longer than what it holds
        record 5 of a snapshot is not one this version of shoal reads
        reading record 5 of a snapshot
        a snapshot of index 12 breaks an invariant: hello needs r1, which is not kept"#]]
    .assert_eq(&errors.join("\n"));
}

#[test]
fn namespace_limits_match_golden_bytes() {
    let mut cluster = Cluster::new();
    cluster.request(support::namespace_with_limits("team", NamespacePolicy::default(), "{}")).expect("puts");
    cluster.request(support::namespace("free", NamespacePolicy::default())).expect("puts");
    let lines = dump(&cluster.state);
    let found: Vec<&str> =
        lines.lines().filter(|line| line.starts_with("- 000a") || line.starts_with("- 0011")).map(str::trim_end).collect();
    expect![[r#"
        - 000a0466726565000000000000000000000103                                                           ...free............
        - 000a047465616d000000000000000000000102                                                           ...team............
        - 0011047465616d027b7d                                                                             ...team.{}"#]]
    .assert_eq(&found.join("\n"));
    let restored = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is valid");
    assert!(restored.namespaces().eq(cluster.state.namespaces()) && restored.hash() == cluster.state.hash());
    let orphaned = restored.records().filter(|record| !record.starts_with(&[0, 10])).map(Ok).collect();
    assert!(restore_error(orphaned).ends_with("belongs to a namespace that does not exist"));
    let hash = restored.hash();
    cluster.request(support::namespace_with_limits("team", NamespacePolicy::default(), "{1}")).expect("puts");
    assert_ne!(cluster.state.hash(), hash);
}

#[test]
fn unserved_revisions_match_golden_bytes() {
    let mut cluster = Cluster::with_schema(SCHEMA);
    cluster.deploy(test_app("hello", 1, 1, &[])).expect("deploys");
    let failed =
        PlanStep::FailRollout { app: support::app("hello"), revision: RevisionNumber(1), code: "E0301".into(), message: "no".into() };
    assert_eq!(cluster.apply_steps(vec![failed]), (1, 0));
    cluster.deploy(test_app("hello", 2, 1, &[])).expect("deploys");
    cluster.deploy(test_app("hello", 3, 1, &[])).expect("deploys");
    let lines = dump(&cluster.state);
    let found: Vec<&str> = lines.lines().filter(|line| line.starts_with("- 0012")).collect();
    expect![[r#"
        - 00120568656c6c6f0100                                                                             ...hello..
        - 00120568656c6c6f0201                                                                             ...hello.."#]]
    .assert_eq(&found.join("\n"));
    let restored = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is valid");
    assert!(restored.all_revisions().eq(cluster.state.all_revisions()) && restored.hash() == cluster.state.hash());
    let orphaned = restored.records().filter(|record| !record.starts_with(&[0, 6])).map(Ok).collect();
    assert!(restore_error(orphaned).ends_with("belongs to a revision that does not exist"));
}

/// Of a current and a complete rotation.
#[test]
fn authorities_match_golden_bytes() {
    let mut cluster = Cluster::new();
    let rotate = RotateAuthority { after: Index(0), certificate: vec![7; 4], cross: vec![8; 3], key: SealedBytes(vec![9; 5]) };
    cluster.request(Change::RotateAuthority(rotate)).expect("begins");
    let rotation = cluster.state.index();
    let first = vec![(FOUNDER, NodeRole::Server)];
    let last = |state: &State| {
        let lines = dump(state);
        let found = lines.lines().filter(|line| line.starts_with("- 0010"));
        found.map(|line| format!("{}\n", line.trim_end())).collect::<String>()
    };
    let confirm = |cluster: &mut Cluster, phase, confirmed| {
        let unreachable = vec![(FOUNDER, NodeRole::Worker)];
        let confirm = ConfirmAuthority { at: Timestamp(5), rotation, phase, confirmed, unreachable };
        cluster.apply(CommandV1::ConfirmAuthority(confirm)).expect("is never refused");
        let restored = State::restore(&mut cluster.state.records().map(Ok)).expect("the snapshot is valid");
        assert_eq!(restored.authorities(), cluster.state.authorities());
    };
    expect![[r#"
        - 00100201020103616e6e0004070707070509090909090308080800000000                                     .......ann....................
    "#]]
    .assert_eq(&last(&cluster.state));
    confirm(&mut cluster, RotationPhase::Learning, first.clone());
    expect![[r#"
        - 00100301020103616e6e010201020308080800000000                                                     .......ann............
    "#]]
    .assert_eq(&last(&cluster.state));
    confirm(&mut cluster, RotationPhase::Renewing, first);
    expect![[r#"
        - 0010040001020102030808080502010101                                                               .................
    "#]]
    .assert_eq(&last(&cluster.state));
}
