//! Calls for logins, and for the local proxy of the dashboard.

use http::{Method, Response, StatusCode};
use model::{Code, id::Name};

use super::{
    connection::{self, ResponseBody},
    error::ClientError,
    public_api::Client,
    server_address::Server,
};
use crate::v1::{LOGIN_PATH, List, LoginAnswer, LoginProvider, LoginRequest};

/// Retries after a server could not reach the issuer. Servers pause between their fetches.
const LOGIN_RETRIES_MAX: usize = 3;

impl Client {
    /// The identity providers for people.
    pub async fn login_providers(&self) -> Result<Vec<LoginProvider>, ClientError> {
        Ok(self.get::<List<LoginProvider>>(LOGIN_PATH).await?.items)
    }

    /// Exchanges an ID token for an API token.
    pub async fn login(&self, id_token: String, access_token: Option<String>, rule: Option<Name>) -> Result<LoginAnswer, ClientError> {
        // Serves only as a source of 128 random bits.
        let retry_secret = Some(transport::ApiToken::create().to_string());
        let request = LoginRequest { id_token, access_token, rule, retry_secret };
        match self.send_login(&request).await {
            // The two tokens may exceed the size limit. The ID token may be sufficient.
            Err(error) if request.access_token.is_some() && [Code::E0408, Code::E0409].iter().any(|code| error.code() == code.as_str()) => {
                self.send_login(&LoginRequest { access_token: None, ..request }).await
            }
            result => result,
        }
    }

    async fn send_login(&self, request: &LoginRequest) -> Result<LoginAnswer, ClientError> {
        for _ in 0..LOGIN_RETRIES_MAX {
            match self.post(LOGIN_PATH, request).await {
                Err(error) if error.code() == Code::E0407.as_str() => self.skip_server(),
                result => return result,
            }
        }
        self.post(LOGIN_PATH, request).await
    }

    /// Sends an authenticated GET request, and returns the response as a stream regardless of its status.
    pub async fn get_raw(&self, path: &str) -> Result<Response<ResponseBody>, ClientError> {
        let send = |server: Server| async move {
            let mut request = connection::request(&server, Method::GET, path, None)?;
            if let Some(token) = &self.servers.token {
                token.sign(request.headers_mut());
            }
            server.send(request).await
        };
        self.servers.with_renewal(send, |response: &Response<ResponseBody>| response.status() == StatusCode::UNAUTHORIZED).await
    }
}
