//! Forwarding to the leader, at most once.

use super::*;
use crate::limits::HANDLER_MAX;

#[test]
fn forwarded_request_is_not_forwarded_again() {
    let leader = consensus::Peer { id: 7, address: String::new() };
    let leading = Leadership::Leading { term: 3, since: 9 };
    let following = Leadership::Following { leader, term: 3 };
    let check = |leadership: &Leadership, forwarded, expected: &str| {
        assert_eq!(format!("{:?}", leader_route(leadership, forwarded)), expected, "{leadership:?}, forwarded: {forwarded}");
    };
    check(&leading, false, "Local");
    check(&leading, true, "Local");
    check(&following, false, "Forward(7)");
    check(&following, true, "Unavailable(\"the server that received the forwarded request is not the leader\")");
    check(&Leadership::Unknown, false, "Unavailable(\"there is currently no leader\")");
    check(&Leadership::Unknown, true, "Unavailable(\"the server that received the forwarded request is not the leader\")");
}

#[test]
fn forwarded_request_keeps_deadline_and_drops_token() {
    let principal = api::v1::Principal { name: "ana".into(), role: api::v1::ApiRole::Deployer, namespace: None };
    let caller = Caller { principal, by_token: true, token: None, source_address: "10.0.0.9".into(), idempotency_key: None };
    let asked = |deadline: &str| {
        let request = Request::put("/v1/namespaces/a/configs/b?by=ana").header(header::AUTHORIZATION, "Bearer SHOAL").header("host", "a");
        let request = request.header(DEADLINE_HEADER, deadline).header("idempotency-key", "k").extension(caller.clone());
        request.body(Body::empty()).expect("a request")
    };
    // The header can shorten the default deadline and not extend it.
    let remaining = |text: &str| remaining_time(&asked(text));
    let expected = [Duration::from_millis(700), Duration::ZERO, HANDLER_MAX, HANDLER_MAX];
    assert_eq!([remaining("700"), remaining("0"), remaining("99000000"), remaining("soon")], expected);

    let sent = forwarded_request(asked("700"), Duration::from_millis(450)).expect("it can be forwarded");
    assert_eq!(sent.uri(), "/peer/v1/forward/v1/namespaces/a/configs/b?by=ana");
    assert_eq!((remaining_time(&sent), &sent.headers()["idempotency-key"]), (Duration::from_millis(450), &HeaderValue::from_static("k")));
    assert!(sent.headers()[PRINCIPAL_HEADER].to_str().expect("text").contains("ana"));
    assert!([header::AUTHORIZATION, header::HOST].iter().all(|name| !sent.headers().contains_key(name)), "{:?}", sent.headers());
}

#[test]
fn unanswered_change_is_in_doubt_once_sent() {
    let check = |sent, code: &str| assert_eq!(forward_error(sent, "gone").code(), code);
    check(Delivery::NotSent, "E0422");
    check(Delivery::Unknown, "E0431");
}

#[test]
fn new_leader_gets_time_before_stale_answer() {
    let begin = Instant::now();
    let after = |elected: u64| new_leader_deadline(begin, begin + Duration::from_millis(elected)) - begin;
    assert_eq!([after(100), after(1_900), after(2_900)].map(|until| until.as_millis()), [2_000, 2_900, 3_000]);
}
