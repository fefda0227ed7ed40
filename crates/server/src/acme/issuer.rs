//! The conversation with an issuer of certificates (RFC 8555). Must never read or write the state.

use std::{future::Future, pin::Pin};

use axum::http::{Request, Response};
use bytes::Bytes;
use certificates::CertificateInfo;
use control::acme;
use http_body_util::{BodyExt as _, Full};
use instant_acme::{
    Account, AccountBuilder, AuthorizationStatus, BodyWrapper, BytesResponse, CertificateIdentifier, ChallengeStatus, ChallengeType, Error,
    HttpClient, Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use model::{id::Timestamp, problem::chain};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use zeroize::Zeroizing;

use crate::{
    clock,
    limits::{ACME_DEFERRAL_MAX, ACME_POLL_FIRST, ACME_POLL_MAX},
};

/// Begins the error for an account that was deactivated.
const ACCOUNT_REFUSED: &str = "the account may not order";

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
                    return deferral(&response).map_or_else(|| Ok(response.map(Full::new).into()), |text| Err(Error::Other(text.into())));
                };
                tokio::time::sleep(wait).await;
                retries += 1;
            }
        })
    }
}

/// The message for an error with `Retry-After`, a header that the library does not pass on.
fn deferral(response: &Response<Bytes>) -> Option<String> {
    let wait =
        outbound::retry_after(response.headers()).filter(|_| matches!(response.status().as_u16(), 429 | 500..))?.min(ACME_DEFERRAL_MAX);
    let said = serde_json::from_slice(response.body()).map(|problem| describe(Error::Api(problem)));
    let until = Timestamp(clock::now().0 + wait.as_millis() as u64);
    Some(acme::deferral(until, &said.unwrap_or_else(|_| format!("it answers {}", response.status()))))
}

fn builder() -> AccountBuilder {
    Account::builder_with_http(Box::new(Transport(outbound::Client::default())))
}

impl Issuer {
    /// Opens an account and agrees to the issuer's terms. Returns it with what [`Self::open`] needs.
    pub(crate) async fn register(directory: &str, email: &str) -> Result<(Self, Zeroizing<Vec<u8>>), String> {
        let contact = contact(email);
        let new = NewAccount { contact: &Vec::from_iter(contact.as_deref()), terms_of_service_agreed: true, only_return_existing: false };
        let (account, credentials) = builder().create(&new, directory.to_owned(), None).await.map_err(describe)?;
        Ok((Self(account), Zeroizing::new(serde_json::to_vec(&credentials).expect("credentials have string keys only"))))
    }

    pub(crate) async fn open(credentials: &[u8]) -> Result<Self, String> {
        // An error of the parser could quote the key.
        let credentials = serde_json::from_slice(credentials).map_err(|_| "the stored account cannot be read")?;
        builder().from_credentials(credentials).await.map(Self).map_err(describe)
    }

    pub(crate) fn thumbprint(&self) -> &str {
        self.0.key_thumbprint()
    }

    pub(crate) async fn set_email(&self, email: &str) -> Result<(), String> {
        self.0.update_contacts(&Vec::from_iter(contact(email).as_deref())).await.map_err(describe)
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
    pub(crate) async fn order(&self, host: &str, replaces: Option<&str>) -> Result<Issued, String> {
        let identifiers = [Identifier::Dns(host.to_owned())];
        let renewal = match replaces.and_then(identifier) {
            Some(old) => Some(self.0.new_order(&NewOrder::new(&identifiers).replaces(old)).await.map_err(describe)),
            None => None,
        };
        let mut order = match renewal {
            Some(Ok(order)) => order,
            Some(Err(message)) if acme::deferred_until(&message).is_some() => return Err(message),
            // Also when the order of an earlier leader has replaced it already.
            _ => self.0.new_order(&NewOrder::new(&identifiers)).await.map_err(describe_refused_order)?,
        };
        let patience = RetryPolicy::new().initial_delay(ACME_POLL_FIRST).backoff(1.5).timeout(ACME_POLL_MAX);
        request_validation(&mut order).await.map_err(describe)?;
        let status = order.poll_ready(&patience).await;
        if !matches!(status, Ok(OrderStatus::Ready)) {
            let general = || status.err().map_or_else(|| "the issuer could not validate the host".to_owned(), describe);
            return Err(challenge_error(&mut order).await.unwrap_or_else(general));
        }
        let unmade = |error: rcgen::Error| format!("cannot make a key: {error}");
        let (key, mut params) = (KeyPair::generate().map_err(unmade)?, CertificateParams::new([host.to_owned()]).map_err(unmade)?);
        params.distinguished_name = DistinguishedName::new();
        if let Err(error) = order.finalize_csr(params.serialize_request(&key).map_err(unmade)?.der()).await {
            // The issuer refuses a repetition if only the answer to the first try was lost.
            let is_taken = order.refresh().await.is_ok_and(|state| matches!(state.status, OrderStatus::Processing | OrderStatus::Valid));
            is_taken.then_some(()).ok_or_else(|| describe(error))?;
        }
        let chain = order.poll_certificate(&patience).await.map_err(describe)?;
        Ok(Issued { chain, key: Zeroizing::new(key.serialize_pem()) })
    }
}

/// Whether `message` says that the issuer does not know the account any more, so that a new one is needed.
pub(crate) fn is_account_gone(message: &str) -> bool {
    message.ends_with("(accountDoesNotExist)") || message.starts_with(ACCOUNT_REFUSED)
}

/// `unauthorized` is about the host, or about a deactivated account (RFC 8555, section 7.3.6).
fn describe_refused_order(error: Error) -> String {
    let text = describe(error);
    text.strip_suffix(" (unauthorized)")
        .filter(|said| said.contains("deactivated"))
        .map_or_else(|| text.clone(), |said| format!("{ACCOUNT_REFUSED}; {said}"))
}

async fn request_validation(order: &mut Order) -> Result<(), Error> {
    let mut authorizations = order.authorizations();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        if authorization.status == AuthorizationStatus::Pending {
            let mut challenge = authorization.challenge(ChallengeType::Http01).ok_or(Error::Unsupported("the challenge http-01"))?;
            // That of an earlier leader may be in progress.
            if challenge.status == ChallengeStatus::Pending {
                challenge.set_ready().await?;
            }
        }
    }
    Ok(())
}

/// What went wrong when the issuer called the host. The order itself only says that it is invalid.
async fn challenge_error(order: &mut Order) -> Option<String> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let problem = authorization.refresh().await.ok()?.challenges.iter().find_map(|challenge| challenge.error.clone())?;
    Some(describe(Error::Api(problem)))
}

fn contact(email: &str) -> Option<String> {
    (!email.is_empty()).then(|| format!("mailto:{email}"))
}

fn identifier(chain: &str) -> Option<CertificateIdentifier<'static>> {
    let (key, serial) = CertificateInfo::issuer_key_and_serial(chain)?;
    Some(CertificateIdentifier::new(key.into(), serial.into()))
}

fn describe(error: Error) -> String {
    let text = match error {
        Error::Api(problem) => {
            let kind = problem.r#type.as_deref().and_then(|kind| kind.rsplit(':').next()).unwrap_or("error");
            format!("the issuer said: {} ({kind})", problem.detail.as_deref().unwrap_or("no details"))
        }
        Error::Json(_) => "the issuer's answer is not that of an ACME server; check `acme.directory` of the Cluster".to_owned(),
        Error::Other(cause) => chain(&*cause),
        other => chain(&other),
    };
    text.replace(char::is_control, " ")
}
