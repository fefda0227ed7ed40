//! Requests to an identity provider: the device flow (RFC 8628) and refresh tokens.

use std::time::Duration;

use api::v1::{ErrorDetail, LoginProvider};
use bytes::Bytes;
use model::{Code, problem::chain};
use oauth2::{
    AuthType, ClientId, ClientSecret, DeviceAuthorizationUrl, EndpointNotSet, EndpointSet, ErrorResponse, ExtraTokenFields, HttpRequest,
    HttpResponse, PkceCodeChallenge, RefreshToken, RequestTokenError, Scope, StandardDeviceAuthorizationResponse, StandardRevocableToken,
    StandardTokenResponse, TokenResponse as _, TokenUrl,
    basic::{BasicErrorResponse, BasicErrorResponseType, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType},
};
use outbound::{RequestError, issuer};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::output::sanitize::sanitize_line;

/// Requested only if the provider lists them: Google refuses `offline_access`, and Entra ID has no scope `groups`.
const DEFAULT_SCOPES: [&str; 4] = ["profile", "email", "groups", "offline_access"];

/// Applies if a provider asks for an interval of zero.
const POLL_INTERVAL_MIN: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct ExtraFields {
    id_token: Option<String>,
    /// Sent by Keycloak, in seconds. Zero means that the refresh token does not expire.
    #[serde(default)]
    refresh_expires_in: Value,
}

impl ExtraTokenFields for ExtraFields {}

type TokenAnswer = StandardTokenResponse<ExtraFields, BasicTokenType>;

/// `Endpoints` states whether the device and token endpoints are set.
type OauthClient<Endpoints> = oauth2::Client<
    BasicErrorResponse,
    TokenAnswer,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointNotSet,
    Endpoints,
    EndpointNotSet,
    EndpointNotSet,
    Endpoints,
>;

pub(super) struct Provider {
    issuer: String,
    client: OauthClient<EndpointSet>,
    scopes: Vec<Scope>,
    has_default_scopes: bool,
}

/// What a provider has issued.
pub(super) struct Grant {
    pub(super) id_token: Option<String>,
    pub(super) access_token: String,
    pub(super) refresh_token: Option<String>,
    pub(super) refresh_lifetime_seconds: Option<u64>,
    pub(super) scopes: Vec<String>,
}

impl Provider {
    pub(super) async fn discover(settings: &LoginProvider) -> Result<Self, ErrorDetail> {
        let issuer = settings.issuer.clone();
        let metadata = issuer::fetch_metadata(&outbound::Client::default(), &issuer).await.map_err(|error| unavailable(&issuer, &error))?;
        let endpoint = |name: &str| issuer::endpoint(&metadata, name).map(str::to_owned);
        let device = endpoint("device_authorization_endpoint").and_then(|url| DeviceAuthorizationUrl::new(url).ok());
        let Some((device, token)) = device.zip(endpoint("token_endpoint").and_then(|url| TokenUrl::new(url).ok())) else {
            let message = sanitize_line(&format!("{issuer} does not offer the device flow over HTTPS"));
            return Err(ErrorDetail::new(Code::E0423, message, "enable the device authorization grant at the provider"));
        };
        let mut client = OauthClient::<EndpointNotSet>::new(ClientId::new(settings.client_id.clone())).set_auth_type(auth_type(&metadata));
        if let Some(secret) = &settings.client_secret {
            client = client.set_client_secret(ClientSecret::new(secret.clone()));
        }
        let scopes = scopes(&settings.scopes, &metadata).into_iter().map(Scope::new).collect();
        Ok(Self {
            issuer,
            client: client.set_device_authorization_url(device).set_token_uri(token),
            scopes,
            has_default_scopes: settings.scopes.is_empty(),
        })
    }

    /// Calls `prompt` with the URL and the user code, and waits until the user has approved the login.
    pub(super) async fn device_flow(mut self, prompt: impl FnOnce(&str, &str)) -> Result<Grant, ErrorDetail> {
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let mut needs_pkce = false;
        let device: StandardDeviceAuthorizationResponse = loop {
            let mut request = self.client.exchange_device_code().add_scopes(self.scopes.clone());
            if needs_pkce {
                request = request.add_extra_param("code_challenge", challenge.as_str()).add_extra_param("code_challenge_method", "S256");
            }
            let started = request.request_async(&send).await;
            match started {
                Ok(device) => break device,
                // RFC 8628 has no PKCE, but Keycloak can require it, and says so only in the description.
                Err(RequestTokenError::ServerResponse(error)) if !needs_pkce && error.to_string().contains("code_challenge") => {
                    needs_pkce = true
                }
                // Keycloak also lists scopes that only other clients may request.
                Err(RequestTokenError::ServerResponse(error))
                    if self.has_default_scopes && *error.error() == BasicErrorResponseType::InvalidScope =>
                {
                    self.has_default_scopes = false;
                    self.scopes.retain(|scope| scope.as_str() != "groups");
                }
                Err(error) => return Err(self.failure(error, "ask an admin to check the client at the provider, and `deviceFlow.scopes`")),
            }
        };
        let url = device.verification_uri_complete().map_or(device.verification_uri().as_str(), |url| url.secret().as_str());
        prompt(&sanitize_line(url), &sanitize_line(device.user_code().secret()));
        let mut poll = self.client.exchange_device_access_token(&device);
        if needs_pkce {
            poll = poll.add_extra_param("code_verifier", verifier.secret().as_str());
        }
        let answer = poll.request_async(&send, |wait: Duration| tokio::time::sleep(wait.max(POLL_INTERVAL_MIN)), None).await;
        answer
            .map(|answer| self.grant(&answer))
            .map_err(|error| self.failure(error, "log in again; if a scope was refused, ask an admin to set `deviceFlow.scopes`"))
    }

    /// Repeats the scopes, because Okta otherwise omits the groups.
    pub(super) async fn refresh(&self, refresh_token: String) -> Result<Grant, ErrorDetail> {
        let refresh_token = RefreshToken::new(refresh_token);
        let request = || self.client.exchange_refresh_token(&refresh_token);
        let mut answer = request().add_scopes(self.scopes.clone()).request_async(&send).await;
        // `grant` adds this scope even if the provider has not granted it.
        if matches!(&answer, Err(RequestTokenError::ServerResponse(error)) if *error.error() == BasicErrorResponseType::InvalidScope) {
            let granted = self.scopes.iter().filter(|scope| scope.as_str() != "offline_access").cloned();
            answer = request().add_scopes(granted).request_async(&send).await;
        }
        answer.map(|answer| self.grant(&answer)).map_err(|error| self.failure(error, ""))
    }

    fn grant(&self, answer: &TokenAnswer) -> Grant {
        let mut scopes = answer.scopes().unwrap_or(&self.scopes).clone();
        // Entra ID does not list this scope as granted, but needs it to issue the next refresh token.
        let offline = Scope::new("offline_access".to_owned());
        if self.scopes.contains(&offline) && !scopes.contains(&offline) {
            scopes.push(offline);
        }
        Grant {
            id_token: answer.extra_fields().id_token.clone(),
            access_token: answer.access_token().secret().clone(),
            refresh_lifetime_seconds: answer.extra_fields().refresh_expires_in.as_u64().filter(|seconds| *seconds > 0),
            refresh_token: answer.refresh_token().map(|token| token.secret().clone()),
            scopes: scopes.iter().map(|scope| scope.as_str().to_owned()).collect(),
        }
    }

    fn failure<E: ErrorResponse + 'static>(&self, error: RequestTokenError<std::io::Error, E>, help: &str) -> ErrorDetail {
        match error {
            RequestTokenError::ServerResponse(error) => {
                ErrorDetail::new(Code::E0423, sanitize_line(&format!("{} refused the login: {error}", self.issuer)), help)
            }
            RequestTokenError::Request(error) => unavailable(&self.issuer, &error.to_string()),
            RequestTokenError::Parse(error, _) => unavailable(&self.issuer, &format!("invalid response: {error}")),
            RequestTokenError::Other(error) => unavailable(&self.issuer, &error),
        }
    }
}

/// Treats a server error or a rate limit as a failed request, so that the device flow keeps polling.
async fn send(request: HttpRequest) -> std::io::Result<HttpResponse> {
    let response = outbound::Client::default().send(request.map(Bytes::from)).await;
    let response = response.map_err(|error: RequestError| std::io::Error::other(chain(&error)))?;
    if response.status().is_server_error() || response.status() == http::StatusCode::TOO_MANY_REQUESTS {
        return Err(std::io::Error::other(format!("status {}", response.status())));
    }
    Ok(response.map(Vec::from))
}

/// How the client secret is sent, if there is a secret.
fn auth_type(metadata: &Value) -> AuthType {
    let supports =
        |method: &str| metadata["token_endpoint_auth_methods_supported"].as_array().is_some_and(|all| all.contains(&method.into()));
    if supports("client_secret_basic") && !supports("client_secret_post") { AuthType::BasicAuth } else { AuthType::RequestBody }
}

fn scopes(configured: &[String], metadata: &Value) -> Vec<String> {
    let is_supported = |scope: &&str| metadata["scopes_supported"].as_array().is_some_and(|all| all.contains(&Value::from(*scope)));
    let defaults = DEFAULT_SCOPES.into_iter().filter(|_| configured.is_empty()).filter(is_supported).map(str::to_owned);
    ["openid".to_owned()].into_iter().chain(defaults).chain(configured.iter().filter(|scope| *scope != "openid").cloned()).collect()
}

fn unavailable(issuer: &str, error: &str) -> ErrorDetail {
    let message = sanitize_line(&format!("the identity provider {issuer} is unavailable: {error}"));
    ErrorDetail::new(Code::E0407, message, "try again later, or use an API token:   shoal login --token-file -")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn default_scopes_are_limited_to_the_supported_scopes() {
        for (configured, supported, expected) in [
            ("", json!(["openid", "email", "profile"]), "openid profile email"),
            ("", json!(["openid", "phone", "offline_access", "groups"]), "openid groups offline_access"),
            ("", Value::Null, "openid"),
            ("roles openid", json!(["email"]), "openid roles"),
        ] {
            let configured: Vec<_> = configured.split_whitespace().map(str::to_owned).collect();
            assert_eq!(scopes(&configured, &json!({"scopes_supported": supported})).join(" "), expected);
        }
    }
}
