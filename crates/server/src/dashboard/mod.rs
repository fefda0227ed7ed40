//! The dashboard at `/`: one static page that reads the public API with the token of its user. The page contains no state of the cluster,
//! so it needs no authentication.
//!
//! The style and the scripts are put into the page, so that the security policy can name them by hash. The scripts become one module,
//! and each uses only those before it. Start with `session.js`.

use std::sync::LazyLock;

use axum::{
    extract::Request,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::{MethodRouter, get},
};
use data_encoding::BASE64;
use model::Code;
use sha2::{Digest, Sha256};

use crate::{api_error::ApiError, listener::request_source::RequestSource};

const STYLE: &str = include_str!("style.css");

const SCRIPT: &str = concat!(
    include_str!("state.js"),
    include_str!("api.js"),
    include_str!("dom.js"),
    include_str!("widgets.js"),
    include_str!("health.js"),
    include_str!("traffic.js"),
    include_str!("release.js"),
    include_str!("storage.js"),
    include_str!("jobs.js"),
    include_str!("logs.js"),
    include_str!("views.js"),
    include_str!("session.js"),
);

static PAGE: LazyLock<String> = LazyLock::new(|| {
    include_str!("index.html").replacen("</style>", &format!("{STYLE}</style>"), 1).replacen("</script>", &format!("{SCRIPT}</script>"), 1)
});

/// Starts with the login form. A first request without a token would be logged as a refused call.
static LOGIN_PAGE: LazyLock<String> = LazyLock::new(|| PAGE.replacen("<body>", "<body data-needs-token>", 1));

/// Allows the page's own script and style, and requests to this server. Trusted Types make the browser reject `innerHTML`.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    format!(
        "default-src 'none'; script-src '{}'; style-src '{}'; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
        hash(SCRIPT),
        hash(STYLE),
    )
});

pub(crate) fn route() -> MethodRouter {
    get(page).fallback(|request: Request| async move {
        let message = format!("/ does not support {}", request.method());
        ApiError::new(Code::E0408, message, "/openapi.json lists the endpoints").status(StatusCode::METHOD_NOT_ALLOWED)
    })
}

async fn page(request: Request) -> Response {
    let is_owner = matches!(request.extensions().get(), Some(RequestSource::Socket | RequestSource::Loopback));
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, POLICY.as_str()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::REFERRER_POLICY, "no-referrer"),
        // The page changes with the version of the server.
        (header::CACHE_CONTROL, "no-store"),
    ];
    (headers, if is_owner { PAGE.as_str() } else { LOGIN_PAGE.as_str() }).into_response()
}

/// The hash of `text`, as a source of a Content-Security-Policy.
fn hash(text: &str) -> String {
    format!("sha256-{}", BASE64.encode(&Sha256::digest(text)))
}
