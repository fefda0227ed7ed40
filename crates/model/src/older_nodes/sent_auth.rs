//! `auth` in an assignment. A worker of 0.2 would refuse all of its assignment for one unknown field of `jwt`, so it gets the fields that it
//! knows, and admits fewer tokens.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::policy::{Auth, Jwt};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Fields {
    #[serde(skip_serializing_if = "Option::is_none")]
    auth: Option<Auth>,
    #[serde(skip_serializing_if = "Option::is_none")]
    whole_auth: Option<Auth>,
}

pub(crate) fn serialize<S: Serializer>(whole: &Option<Auth>, serializer: S) -> Result<S::Ok, S::Error> {
    let known = |Jwt { issuer, audience, .. }| Jwt { issuer, audience, ..Jwt::default() };
    let auth = whole.clone().map(|auth| Auth { jwt: auth.jwt.map(known), ..auth });
    Fields { whole_auth: whole.clone().filter(|_| *whole != auth), auth }.serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Auth>, D::Error> {
    Fields::deserialize(deserializer).map(|fields| fields.whole_auth.or(fields.auth))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use crate::policy::RoutePolicy;

    #[test]
    fn an_older_worker_finds_only_fields_that_it_knows() {
        let policy: RoutePolicy = from_value(json!({"auth": {"jwt": {"issuer": "i", "audience": "a", "cookie": "c"}}})).unwrap();
        assert_eq!(json!(policy)["auth"], json!({"jwt": {"issuer": "i", "audience": "a"}}));
        assert_eq!(from_value::<RoutePolicy>(json!(policy)).unwrap(), policy);
    }
}
