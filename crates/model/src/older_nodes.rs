//! What nodes of older releases can read of a manifest. See docs/design/mixed-versions.md.

pub(crate) mod sent_auth;

use crate::{policy::Jwt, provider::DatabaseUrl, routing::route::Route};

impl Route {
    /// The first field that release 0.2 does not know.
    pub fn newer_field(&self) -> Option<String> {
        let of_jwt = || Some(format!("auth.jwt.{}", self.auth()?.jwt.as_ref()?.newer_field()?));
        self.parameters.then(|| "parameters".to_owned()).or_else(of_jwt)
    }
}

impl Jwt {
    /// The first field that release 0.2 does not know.
    pub fn newer_field(&self) -> Option<&'static str> {
        let fields =
            [("otherAudiences", !self.other_audiences.is_empty()), ("jwksUri", self.jwks_uri.is_some()), ("cookie", self.cookie.is_some())];
        fields.into_iter().find_map(|(name, is_set)| is_set.then_some(name))
    }
}

impl DatabaseUrl {
    /// Whether servers of release 0.2 read the valid URL `text`.
    pub fn is_basic(text: &str) -> bool {
        let known = ["sslmode=verify-full", "sslmode=require", "sslmode=disable"];
        !text.contains(',') && text.split_once('?').is_none_or(|(_, parameters)| known.contains(&parameters))
    }
}
