//! The conversation with an issuer of certificates (RFC 8555). Must never read or write the state.

use std::{future::Future, pin::Pin};

use axum::http::{Request, Response};
use bytes::Bytes;
use certificates::CertificateInfo;
use control::acme;
use http_body_util::{BodyExt as _, Full};
use instant_acme::{
    Account, AccountBuilder, AuthorizationStatus, BodyWrapper, BytesResponse, CertificateIdentifier, ChallengeStatus, ChallengeType, Error,
    HttpClient, Identifier, NewAccount, NewOrder, Order, OrderStatus, Problem, RetryPolicy,
};
use model::{id::Timestamp, problem::chain};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use state::command::AcmeFailureCause;
use zeroize::Zeroizing;

use crate::{
    clock,
    limits::{ACME_DEFERRAL_MAX, ACME_POLL_FIRST, ACME_POLL_MAX},
};

/// Why an order failed: a cause for decisions, and a message for users.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct OrderError {
    pub(crate) cause: AcmeFailureCause,
    pub(crate) message: String,
}

/// An account at an issuer. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Issuer(Account);

/// A certificate chain and its key, both PEM.
pub(crate) struct Issued {
    pub(crate) chain: String,
    pub(crate) key: Zeroizing<String>,
}

/// When the issuer wants a certificate renewed (RFC 9773).
#[derive(Debug, Clone, Copy)]
pub(crate) struct Suggestion {
    pub(crate) window: (Timestamp, Timestamp),
    pub(crate) ask_again: std::time::Duration,
}

struct Transport(outbound::Client);

impl HttpClient for Transport {
    fn request(&self, request: Request<BodyWrapper<Bytes>>) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.0.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let (request, mut retries) = (Request::from_parts(head, body.to_bytes()), 0);
            loop {
                let response = match client.send(request.clone()).await {
                    // One broken connection must not cost an order: issuers count certificates, also those that nobody has fetched.
                    Err(_) if request.method() == http::Method::POST => client.send(request.clone()).await,
                    sent => sent,
                };
                let response = response.map_err(|error| Error::Other(error.into()))?;
                // If its nonce is used up, the library signs the request again.
                let Some(wait) = outbound::retry_wait(response.status(), response.headers(), retries) else {
                    return deferral(&response).map_or_else(|| Ok(response.map(Full::new).into()), |error| Err(Error::Other(error.into())));
                };
                tokio::time::sleep(wait).await;
                retries += 1;
            }
        })
    }
}

/// The error for a response with `Retry-After`, a header that the library does not pass on.
fn deferral(response: &Response<Bytes>) -> Option<OrderError> {
    let wait =
        outbound::retry_after(response.headers()).filter(|_| matches!(response.status().as_u16(), 429 | 500..))?.min(ACME_DEFERRAL_MAX);
    let said = serde_json::from_slice(response.body()).map(|problem| OrderError::from(Error::Api(problem)).message);
    let until = Timestamp(clock::now().0 + wait.as_millis() as u64);
    let message = acme::deferral(until, &said.unwrap_or_else(|_| format!("it answers {}", response.status())));
    Some(OrderError { cause: AcmeFailureCause::Deferred { until }, message })
}

fn builder() -> AccountBuilder {
    Account::builder_with_http(Box::new(Transport(outbound::Client::default())))
}

impl Issuer {
    /// Opens an account and agrees to the issuer's terms. Returns it with what [`Self::open`] needs.
    pub(crate) async fn register(directory: &str, email: &str) -> Result<(Self, Zeroizing<Vec<u8>>), OrderError> {
        let contact = contact(email);
        let new = NewAccount { contact: &Vec::from_iter(contact.as_deref()), terms_of_service_agreed: true, only_return_existing: false };
        let (account, credentials) = builder().create(&new, directory.to_owned(), None).await?;
        Ok((Self(account), Zeroizing::new(serde_json::to_vec(&credentials).expect("credentials have string keys only"))))
    }

    pub(crate) async fn open(credentials: &[u8]) -> Result<Self, OrderError> {
        // An error of the parser could quote the key.
        let credentials = serde_json::from_slice(credentials).map_err(|_| OrderError::other("the stored account cannot be read"))?;
        builder().from_credentials(credentials).await.map(Self).map_err(OrderError::from)
    }

    pub(crate) fn thumbprint(&self) -> &str {
        self.0.key_thumbprint()
    }

    pub(crate) async fn set_email(&self, email: &str) -> Result<(), OrderError> {
        self.0.update_contacts(&Vec::from_iter(contact(email).as_deref())).await.map_err(OrderError::from)
    }

    /// `None` if the issuer makes no suggestions, or not now.
    pub(crate) async fn suggestion(&self, chain: &str) -> Option<Suggestion> {
        let (info, ask_again) = self.0.renewal_info(&identifier(chain)?).await.ok()?;
        let time = |seconds: i64| Timestamp(u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000));
        let window = &info.suggested_window;
        Some(Suggestion { window: (time(window.start.unix_timestamp()), time(window.end.unix_timestamp())), ask_again })
    }

    /// Orders a certificate for `host`, whose challenges the gateways answer. A renewal that names the chain which it `replaces` does
    /// not count against the issuer's limits.
    pub(crate) async fn order(&self, host: &str, replaces: Option<&str>) -> Result<Issued, OrderError> {
        let identifiers = [Identifier::Dns(host.to_owned())];
        let renewal = match replaces.and_then(identifier) {
            Some(old) => Some(self.0.new_order(&NewOrder::new(&identifiers).replaces(old)).await.map_err(OrderError::from)),
            None => None,
        };
        let mut order = match renewal {
            Some(Ok(order)) => order,
            Some(Err(error)) if matches!(error.cause, AcmeFailureCause::Deferred { .. }) => return Err(error),
            // Also when the order of an earlier leader has replaced it already.
            _ => self.0.new_order(&NewOrder::new(&identifiers)).await.map_err(refused_order)?,
        };
        let patience = RetryPolicy::new().initial_delay(ACME_POLL_FIRST).backoff(1.5).timeout(ACME_POLL_MAX);
        request_validation(&mut order).await?;
        let status = order.poll_ready(&patience).await;
        if !matches!(status, Ok(OrderStatus::Ready)) {
            let general = || status.err().map_or_else(|| OrderError::other("the issuer could not validate the host"), OrderError::from);
            return Err(challenge_error(&mut order).await.unwrap_or_else(general));
        }
        let unmade = |error: rcgen::Error| OrderError::other(format!("cannot make a key: {error}"));
        // The default is P-384, whose handshakes cost several times as much.
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(unmade)?;
        let mut params = CertificateParams::new([host.to_owned()]).map_err(unmade)?;
        params.distinguished_name = DistinguishedName::new();
        if let Err(error) = order.finalize_csr(params.serialize_request(&key).map_err(unmade)?.der()).await {
            // The issuer refuses a repetition if only the answer to the first try was lost.
            let is_taken = order.refresh().await.is_ok_and(|state| matches!(state.status, OrderStatus::Processing | OrderStatus::Valid));
            is_taken.then_some(()).ok_or(error)?;
        }
        let chain = order.poll_certificate(&patience).await?;
        Ok(Issued { chain, key: Zeroizing::new(key.serialize_pem()) })
    }
}

/// `unauthorized` is about the host, or about a deactivated account (RFC 8555, section 7.3.6). Only the issuer's detail tells which.
fn refused_order(error: Error) -> OrderError {
    if let Error::Api(problem) = &error
        && error_type(problem) == "unauthorized"
        && let Some(detail) = problem.detail.as_deref().filter(|detail| detail.contains("deactivated"))
    {
        return OrderError::new(AcmeFailureCause::AccountGone, &format!("the account may not order; the issuer said: {detail}"));
    }
    error.into()
}

async fn request_validation(order: &mut Order) -> Result<(), Error> {
    let mut authorizations = order.authorizations();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        if authorization.status == AuthorizationStatus::Pending {
            let mut challenge = authorization.challenge(ChallengeType::Http01).ok_or(Error::Unsupported("the challenge http-01"))?;
            // A previous leader may have started this challenge.
            if challenge.status == ChallengeStatus::Pending {
                challenge.set_ready().await?;
            }
        }
    }
    Ok(())
}

/// What went wrong when the issuer called the host. The order itself only says that it is invalid.
async fn challenge_error(order: &mut Order) -> Option<OrderError> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let problem = authorization.refresh().await.ok()?.challenges.iter().find_map(|challenge| challenge.error.clone())?;
    Some(Error::Api(problem).into())
}

fn contact(email: &str) -> Option<String> {
    (!email.is_empty()).then(|| format!("mailto:{email}"))
}

fn identifier(chain: &str) -> Option<CertificateIdentifier<'static>> {
    let (key, serial) = CertificateInfo::issuer_key_and_serial(chain)?;
    Some(CertificateIdentifier::new(key.into(), serial.into()))
}

fn error_type(problem: &Problem) -> &str {
    problem.r#type.as_deref().and_then(|urn| urn.rsplit(':').next()).unwrap_or("error")
}

impl OrderError {
    fn new(cause: AcmeFailureCause, message: &str) -> Self {
        Self { cause, message: message.replace(char::is_control, " ") }
    }

    pub(crate) fn other(message: impl AsRef<str>) -> Self {
        Self::new(AcmeFailureCause::Other, message.as_ref())
    }
}

impl From<Error> for OrderError {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(problem) => {
                let kind = error_type(&problem);
                let detail = problem.detail.as_deref().unwrap_or("no details");
                Self::new(acme::cause_of_error_type(kind), &format!("the issuer said: {detail} ({kind})"))
            }
            Error::Json(_) => Self::other("the issuer did not send a valid ACME response; check `acme.directory` of the Cluster"),
            Error::Other(cause) => cause.downcast::<Self>().map_or_else(|cause| Self::other(chain(&*cause)), |deferral| *deferral),
            other => Self::other(chain(&other)),
        }
    }
}
