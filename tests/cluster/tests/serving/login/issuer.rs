//! A mock issuer on loopback. It also plays the token service of GitHub Actions, and a device flow with the deviations of real providers.

use std::{
    convert::Infallible,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::SystemTime,
};

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use http_body_util::{BodyExt as _, Full};
use hyper::{Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use serde_json::{Value, json};

pub struct Issuer {
    pub url: String,
    pub is_down: AtomicBool,
    pub is_user_disabled: AtomicBool,
    /// Whether the client secret must be in the header `Authorization` instead of the body.
    pub requires_basic_auth: AtomicBool,
    /// The number of ID tokens so far.
    pub issued: AtomicU64,
    /// The number of requests for the key set.
    pub key_fetches: AtomicU64,
    was_polled: AtomicBool,
    key: Mutex<EcdsaKeyPair>,
}

impl Issuer {
    /// Needs a runtime with several threads, because tests block on commands.
    pub async fn start() -> Arc<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = Arc::new(Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            is_down: false.into(),
            is_user_disabled: false.into(),
            requires_basic_auth: false.into(),
            issued: AtomicU64::new(0),
            key_fetches: AtomicU64::new(0),
            was_polled: false.into(),
            key: Mutex::new(new_key()),
        });
        let served = issuer.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let issuer = served.clone();
                tokio::spawn(
                    http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service_fn(move |request| issuer.clone().respond(request))),
                );
            }
        });
        issuer
    }

    pub fn rotate_key(&self) {
        *self.key.lock().unwrap() = new_key();
    }

    /// A token with the claims of GitHub Actions, overridden by `changes`.
    pub fn token(&self, changes: &Value) -> String {
        let mut claims = json!({
            "iss": self.url, "aud": "shoal", "sub": "repo:acme/shop:ref:refs/heads/main", "jti": self.issued.fetch_add(1, SeqCst),
            "iat": now(), "nbf": now() - 600, "exp": now() + 3_600,
            "repository": "acme/shop", "repository_id": "74", "ref": "refs/heads/main", "run_id": "901",
        });
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        self.sign(&format!("{}.{}", encode(&json!({"alg": "ES256", "typ": "JWT"})), encode(&claims)))
    }

    /// Appends a signature, which differs in every call.
    pub fn sign(&self, content: &str) -> String {
        let signature = self.key.lock().unwrap().sign(&SystemRandom::new(), content.as_bytes()).unwrap();
        format!("{content}.{}", BASE64URL_NOPAD.encode(signature.as_ref()))
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let (head, body) = request.into_parts();
        let form = body.collect().await.unwrap().to_bytes();
        let (status, body) = self.answer(&head, &String::from_utf8_lossy(&form));
        Ok(Response::builder().status(status).header("content-type", "application/json").body(Full::from(body.to_string())).unwrap())
    }

    fn answer(&self, head: &http::request::Parts, form: &str) -> (u16, Value) {
        let url = |path: &str| format!("{}{path}", self.url);
        let error = |status: u16, error: &str, text: &str| (status, json!({"error": error, "error_description": text}));
        let authorization = head.headers.get("authorization").map_or("", |value| value.to_str().unwrap());
        let (auth_method, has_secret) = if self.requires_basic_auth.load(SeqCst) {
            ("client_secret_basic", authorization == format!("Basic {}", data_encoding::BASE64.encode(b"shoal:public")))
        } else {
            ("client_secret_post", form.contains("client_secret=public"))
        };
        let body = match head.uri.to_string().as_str() {
            _ if self.is_down.load(SeqCst) => return (503, Value::Null),
            "/.well-known/openid-configuration" => json!({
                "issuer": self.url, "jwks_uri": url("/keys"), "token_endpoint": url("/token"),
                "device_authorization_endpoint": url("/device"), "scopes_supported": ["openid", "groups", "offline_access"],
                "userinfo_endpoint": url("/userinfo"), "token_endpoint_auth_methods_supported": [auth_method],
            }),
            "/userinfo" => match authorization {
                "Bearer revoked" => return (401, Value::Null),
                "Bearer overloaded" => return (503, Value::Null),
                "Bearer anonymous" => json!({"groups": ["developers"]}),
                "Bearer ungrouped" => json!({"sub": "7"}),
                _ => json!({"sub": "7", "groups": ["developers"]}),
            },
            "/keys" => {
                self.key_fetches.fetch_add(1, SeqCst);
                let point = self.key.lock().unwrap().public_key().as_ref().to_vec();
                let (x, y) = (BASE64URL_NOPAD.encode(&point[1..33]), BASE64URL_NOPAD.encode(&point[33..]));
                json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]})
            }
            "/github?api-version=2.0&audience=shoal" if head.headers["authorization"] == "Bearer job" => {
                json!({"value": self.token(&json!({}))})
            }
            // Keycloak can require PKCE.
            "/device" if !form.contains("code_challenge=") => {
                return error(400, "invalid_request", "Missing parameter: code_challenge_method");
            }
            "/token" if form.contains("device_code=") && !form.contains("code_verifier=") => return error(400, "invalid_grant", "PKCE"),
            // Google sends `verification_url`, requires a secret, and answers 428 while it waits.
            "/device" => json!({"device_code": "d", "user_code": "AB-CD", "verification_url": url("/"), "expires_in": 600, "interval": 1}),
            "/token" if !has_secret => return error(401, "invalid_client", "no secret"),
            "/token" if !self.was_polled.swap(true, SeqCst) => return error(428, "authorization_pending", "Precondition Required"),
            "/token" if self.is_user_disabled.load(SeqCst) => return error(400, "invalid_grant", "the user is disabled"),
            "/token" if form.contains("offline_access") => return error(400, "invalid_scope", "it was not granted"),
            "/token" => {
                // The first access token exceeds the size limit of a login, so the CLI must fall back to the ID token alone.
                let access_token = if form.contains("device_code=") { "a".repeat(18 << 10) } else { "ungrouped".to_owned() };
                // Okta omits the groups from a refresh without the scope.
                let groups = (form.contains("device_code=") || form.contains("groups")).then_some(["developers"]);
                let token = self.token(&json!({"sub": "7", "repository": null, "preferred_username": "ana", "groups": groups}));
                json!({
                    "access_token": access_token, "token_type": "Bearer", "id_token": token, "scope": "openid groups",
                    "refresh_token": "r", "refresh_expires_in": 1_800,
                })
            }
            _ => return (404, Value::Null),
        };
        (200, body)
    }
}

fn new_key() -> EcdsaKeyPair {
    let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    EcdsaKeyPair::from_pkcs8(algorithm, EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap().as_ref(), &random).unwrap()
}

pub fn encode(json: &Value) -> String {
    BASE64URL_NOPAD.encode(json.to_string().as_bytes())
}

pub fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}
