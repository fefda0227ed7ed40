//! The headers between gateways.

use super::*;

#[test]
fn parses_its_own_call_header() {
    let check = |text: &str, depth: u8, waited_ms: u64| {
        let call: CallHeader = text.parse().expect("a call");
        assert_eq!((call.revision, call.timeout), (RevisionNumber(7), Duration::from_secs(30)), "{text}");
        assert_eq!((call.depth, call.waited, call.to_string().as_str()), (depth, Duration::from_millis(waited_ms), text));
    };
    check("team/shop/web r7 30000", 0, 0);
    check("team/shop/web r7 30000 2", 2, 0);
    check("team/shop/web r7 30000 0 1500", 0, 1_500);
    check("team/shop/web r7 30000 0 0 r", 0, 0);
    check("team/shop/web r7 30000 0 0 r 1f", 0, 0);
    check("team/shop/web r7 30000 2 5 - 1f", 2, 5);
    assert_eq!("hello/web r3 5 later".parse::<CallHeader>().map(|call| call.to_string()).as_deref(), Ok("hello/web r3 5"));
    for wrong in ["", "hello/web", "hello/web r3", "hello/web r3 x", "hello/web 5 r3", " hello/web r3 5"] {
        assert!(wrong.parse::<CallHeader>().is_err(), "{wrong:?}");
    }
}

#[test]
fn restores_errors_from_responses() {
    let check = |failure_there: MeshError, kind: CallErrorKind, code: &str, retry: Retry| {
        let response = failure_there.into_response::<Full<Bytes>>();
        let here = error_from_response(response.status(), response.headers()).expect("a failure");
        assert_eq!((here.kind, here.code.as_str(), here.retry), (kind, code, retry));
    };
    check(MeshError::Refused(Code::E0503), CallErrorKind::Gone, "E0503", Retry::Unread);
    check(MeshError::Refused(Code::E0504), CallErrorKind::Overloaded, "E0504", Retry::Unread);
    check(MeshError::Refused(Code::E0308), CallErrorKind::Overloaded, "E0308", Retry::Unread);
    check(call_error(CallErrorKind::Gone, Code::E0431, "a Volume").into(), CallErrorKind::Gone, "E0431", Retry::No);
    check(MeshError::Returned, CallErrorKind::Returned, "E0504", Retry::Unread);
    check(CallError::instance_stopped().into(), CallErrorKind::Timeout, "E0512", Retry::No);
    check(call_error(CallErrorKind::Failed, Code::E0304, "trap").into(), CallErrorKind::Failed, "E0304", Retry::No);
    check(call_error(CallErrorKind::Overloaded, Code::E0311, "memory").into(), CallErrorKind::Overloaded, "E0311", Retry::No);
    assert!(error_from_response(StatusCode::SERVICE_UNAVAILABLE, &HeaderMap::new()).is_none(), "the component's own answer");
}
