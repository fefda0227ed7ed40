//! The settings that a Cluster or a Namespace leaves out. They keep their stored values, and a removal is written out.

use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

/// Removes a quota or an allowlist of a Namespace. An empty allowlist would allow nothing.
pub const UNRESTRICTED: &str = "unrestricted";

/// A field below `spec`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Setting {
    /// With `.` between the names.
    pub path: &'static str,
    /// What a manifest writes to remove it.
    pub removal: &'static str,
}

/// The login rules of the Cluster. Keeping them could leave access open, and removing them could lock everybody out.
pub const LOGINS: Setting = Setting { path: "logins", removal: "[]" };

const CLUSTER: [Setting; 5] = [
    Setting { path: "acme", removal: "{}" },
    Setting { path: "trustedProxies", removal: "[]" },
    Setting { path: "signatures", removal: "[]" },
    LOGINS,
    Setting { path: "storage", removal: "{}" },
];

/// The default `resources` of a Namespace.
pub const LIMITS: Setting = Setting { path: "limits", removal: "{}" };

const NAMESPACE: [Setting; 8] = [
    Setting { path: "quota.memory", removal: UNRESTRICTED },
    Setting { path: "quota.cpu", removal: UNRESTRICTED },
    Setting { path: "quota.instances", removal: UNRESTRICTED },
    Setting { path: "quota.apps", removal: UNRESTRICTED },
    LIMITS,
    Setting { path: "hosts", removal: UNRESTRICTED },
    Setting { path: "egress", removal: UNRESTRICTED },
    Setting { path: "interfaces", removal: UNRESTRICTED },
];

/// Which settings a document writes, and which it omits. The default is for a stored object, which omits nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Omitted {
    omitted: Vec<Setting>,
    written: Vec<Setting>,
}

impl Omitted {
    /// For the `spec` of a Cluster as JSON.
    pub fn of_cluster(spec: &Value) -> Self {
        Self::of(&CLUSTER, spec)
    }

    /// For the `spec` of a Namespace as JSON, where `null` removes a setting.
    pub fn of_namespace(spec: &Value) -> Self {
        Self::of(&NAMESPACE, spec)
    }

    fn of(settings: &[Setting], spec: &Value) -> Self {
        let find = |path: &str| {
            path.split('.').try_fold(spec, |value, name| value.get(name).or((value.is_null() && value != spec).then_some(value)))
        };
        let (omitted, written) = settings.iter().partition(|setting| find(setting.path).is_none());
        Self { omitted, written }
    }

    /// Whether the document leaves `setting` out.
    pub fn contains(&self, setting: Setting) -> bool {
        self.omitted.contains(&setting)
    }

    /// Puts the values of `stored` in place of the omitted settings of `spec`. Returns the settings that had a value to keep.
    pub fn keep<T: Serialize + DeserializeOwned>(&self, spec: &mut T, stored: &T) -> Vec<Setting> {
        let (mut merged, mut stored, mut kept) = (json!(spec), json!(stored), Vec::new());
        for setting in &self.omitted {
            let (fields, name) = parent(&mut merged, setting);
            match parent(&mut stored, setting).0.remove(name) {
                Some(value) => {
                    fields.insert(name.to_owned(), value);
                    kept.push(*setting);
                }
                None => drop(fields.remove(name)),
            }
        }
        *spec = serde_json::from_value(merged).expect("every field comes from a valid spec");
        kept
    }

    /// Adds the removed settings to the canonical `spec` of a request, which has no empty fields otherwise.
    pub(crate) fn write_removals(&self, spec: &mut Value) {
        for setting in &self.written {
            let (fields, name) = parent(spec, setting);
            fields.entry(name).or_insert_with(|| match *setting {
                LIMITS => json!({}),
                Setting { removal: "[]", .. } => json!([]),
                _ => Value::Null,
            });
        }
    }
}

/// The object in a canonical `spec` that holds `setting`, and its name there.
fn parent<'a>(spec: &'a mut Value, setting: &Setting) -> (&'a mut serde_json::Map<String, Value>, &'static str) {
    let (object, name) = match setting.path.split_once('.') {
        Some((outer, name)) => (&mut spec[outer], name),
        None => (spec, setting.path),
    };
    (object.as_object_mut().expect("a canonical spec and its quota are objects"), name)
}

#[cfg(test)]
mod tests {
    use crate::manifest::{self, Document};

    /// The document as a server reads it.
    fn sent(kind: &str, spec: &str) -> Document {
        let text = format!("{{apiVersion: shoal.dev/v1, kind: {kind}, metadata: {{name: cluster}}, spec: {spec}}}");
        let mut canonical = manifest::parse(&text, "", &Default::default()).expect(spec).remove(0).to_canonical();
        canonical.as_object_mut().unwrap().remove("kind");
        match kind {
            "Cluster" => Document::Cluster(manifest::cluster_from_canonical(canonical).unwrap()),
            _ => Document::Namespace(manifest::namespace_from_canonical(canonical).unwrap()),
        }
    }

    #[test]
    fn an_omitted_setting_stays_and_a_removal_is_written_out() {
        let limited = "{hosts: [a.test], egress: {allowed: []}, quota: {apps: 2, cpu: 1}}";
        let proxied = "{trustedProxies: [10.0.0.0/8], acme: {email: a@a.test}}";
        for (kind, stored, applied, expected) in [
            ("Namespace", limited, "{}", limited),
            ("Namespace", limited, "{quota: {apps: 3}}", "{hosts: [a.test], egress: {allowed: []}, quota: {apps: 3, cpu: 1}}"),
            ("Namespace", limited, "{hosts: [], quota: {cpu: unrestricted}}", "{hosts: [], egress: {allowed: []}, quota: {apps: 2}}"),
            ("Namespace", limited, "{hosts: unrestricted, egress: unrestricted, quota: unrestricted}", "{}"),
            ("Namespace", "{limits: {timeout: 5s}}", "{hosts: []}", "{limits: {timeout: 5s}, hosts: []}"),
            ("Namespace", "{limits: {timeout: 5s}}", "{limits: {maxInFlight: 2}}", "{limits: {maxInFlight: 2}}"),
            ("Namespace", "{limits: {timeout: 5s}}", "{limits: {}}", "{}"),
            ("Namespace", "{}", limited, limited),
            ("Cluster", proxied, "{storage: {}}", "{trustedProxies: [10.0.0.0/8], acme: {email: a@a.test}, storage: {}}"),
            ("Cluster", proxied, "{trustedProxies: [], acme: {}}", "{acme: {}}"),
        ] {
            match (sent(kind, stored), sent(kind, applied), sent(kind, expected)) {
                (Document::Cluster(stored), Document::Cluster(mut applied), Document::Cluster(expected)) => {
                    applied.omitted.keep(&mut applied.spec, &stored.spec);
                    assert_eq!(applied.spec, expected.spec);
                }
                (Document::Namespace(stored), Document::Namespace(mut applied), Document::Namespace(expected)) => {
                    applied.omitted.keep(&mut applied.spec, &stored.spec);
                    assert_eq!(applied.spec, expected.spec);
                }
                other => panic!("{other:?}"),
            }
        }
    }
}
