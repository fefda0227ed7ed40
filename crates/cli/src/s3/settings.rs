//! Validates an `s3://` URL and the `AWS_*` variables. Makes no request.

use std::{collections::BTreeMap, time::Duration};

use object_store::{
    BackoffConfig, ClientOptions, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum},
    path::Path,
    signer::Url,
};
use outbound::TrustStore;

use super::{connector::Connector, responses::Adapted};
use crate::failure::{Failure, io_error_text};

pub(super) const SCHEME: &str = "s3://";

pub(super) const CREDENTIALS_HELP: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give this machine an IAM role; \
    for a profile, first run   eval \"$(aws configure export-credentials --format env)\"";

/// Allows a part to be transferred at 0.4 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Outlasts a restart of the service: 30 seconds or more. With a last [`REQUEST_TIMEOUT`], the total stays below the five minutes
/// that a server waits for the reader of a snapshot.
pub(super) const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig { init_backoff: Duration::from_secs(3), max_backoff: Duration::from_secs(5), base: 2.0 },
    max_retries: 10,
    retry_timeout: Duration::from_secs(150),
};

/// The variables of each source, by precedence. Without a complete source, `object_store` asks the instance metadata service.
const CREDENTIAL_SOURCES: [&[&str]; 4] = [
    &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
];

type Variables = BTreeMap<String, String>;

/// Returns the bucket and the key.
pub(super) fn parse_url(url: &str) -> Result<(&str, Path), Failure> {
    let rest = url.strip_prefix(SCHEME).unwrap_or_default();
    let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
    match Path::parse(key) {
        Ok(path) if is_name(bucket) && !key.starts_with('/') => Ok((bucket, path)),
        _ => Err(Failure::usage(format!("`{url}` is not a valid S3 URL"), "use s3://BUCKET/NAME, without empty, `.` or `..` segments")),
    }
}

/// An empty variable counts as unset.
pub(super) fn environment() -> Variables {
    let variables = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_str()?.trim().to_owned())));
    variables.filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty()).collect()
}

pub(super) fn builder(variables: &Variables) -> Result<AmazonS3Builder, Failure> {
    if let Some(problem) = credentials_problem(variables) {
        return Err(Failure::usage(problem, CREDENTIALS_HELP));
    }
    let connector = Connector { ca_bundle: ca_bundle(variables)? };
    let mut builder = AmazonS3Builder::new().with_client_options(client_options(variables)).with_http_connector(Adapted(connector));
    // Amazon S3 requires a checksum for buckets with Object Lock. Some compatible services reject it.
    if endpoint(variables).is_none() {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    for (name, value) in variables {
        let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
        if let Some(expected) = unmet_format(&key, value) {
            return Err(Failure::usage(format!("{name} is invalid"), format!("set it to {expected}")));
        }
        builder = builder.with_config(key, value);
    }
    Ok(builder)
}

/// The instance role must not silently replace the identity that the user has chosen.
fn credentials_problem(variables: &Variables) -> Option<String> {
    let is_set = |name: &str| variables.contains_key(name);
    if let Some(source) = CREDENTIAL_SOURCES.iter().find(|source| is_set(source[0])) {
        return source.iter().find(|name| !is_set(name)).map(|missing| format!("{} requires {missing}", source[0]));
    }
    if is_set("AWS_PROFILE") {
        return Some("AWS_PROFILE is set, but Shoal does not read AWS profiles".to_owned());
    }
    let is_disabled = variables.get("AWS_EC2_METADATA_DISABLED")?.eq_ignore_ascii_case("true");
    is_disabled.then(|| "no AWS credentials are set, and AWS_EC2_METADATA_DISABLED is true".to_owned())
}

fn endpoint(variables: &Variables) -> Option<&String> {
    ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"].into_iter().find_map(|name| variables.get(name))
}

fn client_options(variables: &Variables) -> ClientOptions {
    // As in the AWS CLI, an `http://` endpoint needs no further setting.
    let is_http = endpoint(variables).is_some_and(|url| url.starts_with("http://"));
    ClientOptions::new().with_timeout(REQUEST_TIMEOUT).with_allow_http(is_http)
}

fn ca_bundle(variables: &Variables) -> Result<Option<TrustStore>, Failure> {
    let Some(path) = variables.get("AWS_CA_BUNDLE") else { return Ok(None) };
    let invalid = |why: String| Failure::usage(format!("cannot use AWS_CA_BUNDLE={path}: {why}"), "name a PEM file with CA certificates");
    let bundle = std::fs::read(path).map_err(|error| invalid(io_error_text(&error)))?;
    let certificates = TrustStore::from_pem(&bundle);
    if certificates.is_empty() {
        return Err(invalid("it contains no certificate".to_owned()));
    }
    Ok(Some(certificates))
}

/// `object_store` panics on values that it cannot put into a URL or a header.
fn unmet_format(key: &AmazonS3ConfigKey, value: &str) -> Option<&'static str> {
    use AmazonS3ConfigKey as Key;
    match key {
        Key::Endpoint | Key::S3Endpoint | Key::StsEndpoint | Key::MetadataEndpoint if !is_endpoint(value) => {
            Some("a URL such as https://s3.example.com")
        }
        Key::Region | Key::DefaultRegion if !is_name(value) => Some("a region such as eu-central-1"),
        Key::AccessKeyId | Key::Token if !value.bytes().all(|byte| byte.is_ascii_graphic()) => Some("ASCII text without whitespace"),
        _ => None,
    }
}

/// Requests pass through both parsers.
fn is_endpoint(text: &str) -> bool {
    text.parse::<http::Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https"))) && Url::parse(text).is_ok()
}

fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_urls() {
        for (url, key) in [("s3://b", ""), ("s3://b/daily/", "daily"), ("s3://b/daily/a b.backup", "daily/a b.backup")] {
            assert_eq!(parse_url(url).map(|(bucket, key)| (bucket, key.to_string())).ok(), Some(("b", key.to_owned())));
        }
        for url in ["s3://", "s3:///a", "s3://b//a", "s3://b/a/../c", "s3://host:9000/b/a", "s3://../a"] {
            assert!(parse_url(url).is_err(), "{url}");
        }
    }

    #[test]
    fn errors_name_the_variable() {
        let check =
            |pairs: &[(&str, &str)]| builder(&pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()).map(drop);
        check(&[]).expect("an instance role needs no variable");
        check(&[
            ("AWS_PROFILE", "a"),
            ("AWS_ACCESS_KEY_ID", "a"),
            ("AWS_SECRET_ACCESS_KEY", "a"),
            ("AWS_REGION", "auto"),
            ("AWS_ENDPOINT_URL", "http://[::1]:9000/"),
        ])
        .expect("valid");
        for (name, value) in [
            ("AWS_PROFILE", "production"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "token"),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://localhost"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("AWS_ENDPOINT_URL", "localhost:9000"),
            ("AWS_ENDPOINT_URL_S3", "http://localhost:90000"),
            ("AWS_REGION", "EU West"),
            ("AWS_SESSION_TOKEN", "two\nlines"),
            ("AWS_CA_BUNDLE", "/dev/null"),
        ] {
            assert!(check(&[(name, value)]).expect_err(name).render(false).contains(name), "{name}");
        }
    }
}
