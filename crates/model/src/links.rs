//! `links`: what a component may reach inside the cluster. Must never know whether the other component exists.

use std::{collections::BTreeMap, fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{
    id::{AppId, ComponentId, InvalidId, Name},
    kinds::shape::{Shape, record},
    queue::{QUEUE_LINK, QueueLink},
    store::{STORE_LINK, StoreLink},
};

/// Guests reach their links below this domain: `http://NAME.internal/`.
pub const LINK_DOMAIN: &str = "internal";

/// The link that `next` gives a middleware.
pub const NEXT_LINK: &str = "next";

record! {
    /// What the guest may reach inside the cluster.
    #[derive(Default)]
    pub LINKS "Links" as Links {
        /// Other components, which the guest reaches as `http://NAME.internal/`.
        "http": Shape::Names(&Shape::Record(&HTTP_LINK)) => optional http: BTreeMap<Name, HttpLink>,
        /// Buckets of a Store, which the guest reaches as `http://NAME.internal/KEY` or opens as NAME with a key-value interface.
        "store": Shape::Names(&Shape::Record(&STORE_LINK)) => optional store: BTreeMap<Name, StoreLink>,
        /// Topics of a Queue, which the guest publishes to with `POST http://NAME.internal/TOPIC`.
        "queue": Shape::Names(&Shape::Record(&QUEUE_LINK)) => optional queue: BTreeMap<Name, QueueLink>,
    }
}

impl Links {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.http.is_empty() && self.store.is_empty() && self.queue.is_empty()
    }
}

record! {
    /// Another component.
    pub HTTP_LINK "HttpLink" as HttpLink {
        /// `COMPONENT`, or `APP/COMPONENT` for a component of another app in the same namespace.
        "to": Shape::Link; required() => to: LinkTarget,
    }
}

/// A component as a link names it: `api` of the same app, or `shop/api` of another app in the same namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct LinkTarget {
    /// The app; without one, that of the link.
    pub app: Option<Name>,
    /// The component.
    pub component: Name,
}

impl LinkTarget {
    /// Reads an entry of `affinity` or `antiAffinity`.
    pub(crate) fn of_placement(text: &str) -> Result<Self, InvalidId> {
        let rule = "write COMPONENT, or APP/COMPONENT for a component of another app; placement rules stay within a namespace";
        text.parse().map_err(|invalid| InvalidId { what: "component", rule, ..invalid })
    }

    /// The component that a link of `app` leads to.
    pub fn of(&self, app: &AppId) -> ComponentId {
        let name = self.app.as_ref().unwrap_or(&app.name).clone();
        AppId { namespace: app.namespace.clone(), name }.component(self.component.clone())
    }
}

impl FromStr for LinkTarget {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let (what, rule) = if text.matches('/').count() == 2 && text.parse::<ComponentId>().is_ok() {
            let rule =
                "give that component a route, allow the host of the route in `egress.allow` of the calling component, and call that host";
            ("component to link to: links stay within a namespace", rule)
        } else {
            ("component to link to", "write COMPONENT, or APP/COMPONENT for a component of another app in the same namespace")
        };
        let wrong = || InvalidId { text: text.chars().take(80).collect(), what, rule };
        let (app, component) = text.split_once('/').map_or((None, text), |(app, component)| (Some(app), component));
        let app = app.map(str::parse).transpose().map_err(|_| wrong())?;
        Ok(Self { app, component: component.parse().map_err(|_| wrong())? })
    }
}

impl fmt::Display for LinkTarget {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.app {
            Some(app) => write!(out, "{app}/{}", self.component),
            None => write!(out, "{}", self.component),
        }
    }
}

impl TryFrom<String> for LinkTarget {
    type Error = InvalidId;

    fn try_from(text: String) -> Result<Self, InvalidId> {
        text.parse()
    }
}

impl From<LinkTarget> for String {
    fn from(target: LinkTarget) -> Self {
        target.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_target_resolves_within_namespace() {
        let app: AppId = "team/shop".parse().expect("an id");
        for (text, expected) in [("api", "team/shop/api"), ("users/api", "team/users/api")] {
            let target: LinkTarget = text.parse().expect(text);
            assert_eq!((target.to_string(), target.of(&app).to_string()), (text.to_owned(), expected.to_owned()));
        }
        for wrong in ["", "/api", "shop/", "team/shop/api", "Api", "http://api"] {
            assert!(wrong.parse::<LinkTarget>().is_err(), "{wrong}");
        }
        let elsewhere = "team/shop/api".parse::<LinkTarget>().expect_err("links stay in their namespace");
        let message = "`team/shop/api` is not a component to link to: links stay within a namespace";
        assert!(elsewhere.to_string().starts_with(message) && elsewhere.rule.contains("a route"), "{elsewhere}");
    }
}
