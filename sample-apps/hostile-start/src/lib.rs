//! Attacks its host at instantiation: one start in four never ends. The others succeed, so that it can be deployed.

use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam};
use wasip2::random::random::get_random_u64;

struct Start;

/// Runs at instantiation: the WASI tools call `_initialize` of the C library, which calls the constructors.
#[used]
#[unsafe(link_section = ".init_array")]
static CONSTRUCTOR: extern "C" fn() = sometimes_hang;

extern "C" fn sometimes_hang() {
    if get_random_u64().is_multiple_of(4) {
        loop {
            std::hint::black_box(());
        }
    }
}

impl Guest for Start {
    fn handle(_: IncomingRequest, answer: ResponseOutparam) {
        let response = OutgoingResponse::new(Fields::new());
        let Ok(body) = response.body() else { return };
        ResponseOutparam::set(answer, Ok(response));
        let _ = OutgoingBody::finish(body, None);
    }
}

wasip2::http::proxy::export!(Start);
