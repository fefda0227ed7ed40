//! Resolves the options, the environment and the saved contexts into server addresses and a token. Pure: opens no
//! connection.

use std::path::PathBuf;

use api::client::{Server, Token};
use model::id::Name;
use transport::AuthorityDigest;

use super::config_file::{Context, Contexts};
use crate::{discovery, failure::Failure};

/// The connection settings of the command line and the environment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectionOptions {
    pub server: Option<String>,
    pub data_directory: Option<PathBuf>,
    pub context: Option<String>,
    pub server_variable: Option<String>,
    pub data_directory_variable: Option<PathBuf>,
    /// `SHOAL_TOKEN`, for a server from any source.
    pub token_variable: Option<String>,
    pub authority_variable: Option<String>,
}

/// Server addresses and credentials of one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedCluster {
    /// The context that they come from.
    pub context: Option<String>,
    /// In the order in which they are tried.
    pub addresses: Vec<Server>,
    /// Whether all addresses belong to the same cluster; otherwise only the first that answers is used.
    pub is_one_cluster: bool,
    pub token: Option<Token>,
}

impl ConnectionOptions {
    /// The context in effect: `--context`, or the current one unless a server or data directory is named.
    ///
    /// # Errors
    /// The context does not exist.
    pub fn effective_context<'a>(&self, contexts: &'a Contexts) -> Result<Option<(&'a str, &'a Context)>, Failure> {
        let elsewhere = self.server.is_some() || self.data_directory.is_some();
        let elsewhere_by_variable = self.server_variable.is_some() || self.data_directory_variable.is_some();
        let name = match (&self.context, &contexts.current) {
            _ if elsewhere => return Ok(None),
            (Some(name), _) => name,
            (None, _) if elsewhere_by_variable => return Ok(None),
            (None, Some(current)) => current,
            (None, None) => return Ok(None),
        };
        contexts.get(name)?;
        Ok(contexts.all.get_key_value(name).map(|(name, context)| (name.as_str(), context)))
    }

    /// Resolves the cluster. Options override variables, which override the current context, which overrides local
    /// discovery.
    ///
    /// # Errors
    /// An invalid address or token, an https server without a known authority, or a token that would be sent
    /// unencrypted.
    pub fn resolve(&self, contexts: &Contexts) -> Result<ResolvedCluster, Failure> {
        let token = self.token_variable.as_deref().map(|text| parse_token(text, "SHOAL_TOKEN")).transpose()?;
        let resolved = match self.effective_context(contexts)? {
            Some((name, context)) => resolve_context(name, context)?,
            None => self.resolve_without_context(contexts)?,
        };
        if token.is_some() && resolved.addresses.iter().any(|server| matches!(server, Server::Local(_))) {
            // Any process that listens at a discovered address would receive the token.
            let help = "name the server it is for with --server, SHOAL_SERVER or a context; or unset SHOAL_TOKEN to use a local server as its owner";
            return Err(Failure::usage("SHOAL_TOKEN is set and no server is named", help));
        }
        let resolved = ResolvedCluster { token: token.or(resolved.token.clone()), ..resolved };
        match resolved.addresses.iter().find(|server| is_plaintext(server)) {
            Some(server) if resolved.token.is_some() => Err(plaintext_refusal(server)),
            _ => Ok(resolved),
        }
    }

    fn resolve_without_context(&self, contexts: &Contexts) -> Result<ResolvedCluster, Failure> {
        let server = match (&self.server, &self.data_directory) {
            (None, None) => self.server_variable.as_ref(),
            (server, _) => server.as_ref(),
        };
        // The path of a socket may contain a comma.
        let list: Vec<&str> = match server {
            Some(text) if !text.starts_with("unix:") => text.split(',').map(str::trim).collect(),
            _ => Vec::new(),
        };
        let is_one_cluster = list.len() > 1;
        if is_one_cluster && !list.iter().all(|text| text.starts_with("https://")) {
            let help = "write them as https://10.0.0.1:7070,https://10.0.0.2:7070";
            return Err(Failure::usage("in a list of servers every address must begin with https://", help));
        }
        if !list.first().is_some_and(|text| text.starts_with("https://")) {
            let directory = match (&self.data_directory, server) {
                (None, None) => self.data_directory_variable.as_ref(),
                (directory, _) => directory.as_ref(),
            };
            let addresses = discovery::candidate_servers(server.map(String::as_str), directory.map(PathBuf::as_path))?;
            return Ok(ResolvedCluster { context: None, addresses, is_one_cluster: false, token: None });
        }
        let known = list.iter().find_map(|text| contexts.find_by_server(text));
        let authority = match &self.authority_variable {
            Some(digest) => Some(self::parse_authority(digest, "SHOAL_CA_DIGEST")?),
            None => known.and_then(|(_, context)| context.ca_digest),
        };
        let Some(authority) = authority else {
            let text = list.join(" ");
            let help = format!("log in first: shoal login {text}; or set SHOAL_CA_DIGEST");
            return Err(Failure::usage(format!("{text} cannot be trusted: the digest of its cluster's CA is not known"), help));
        };
        // A saved token belongs to the cluster that it was saved for, not to an authority from a variable.
        let token = known.filter(|(_, context)| context.ca_digest == Some(authority)).and_then(|(_, context)| context.token.as_ref());
        let token = token.map(|secret| self::parse_token(&secret.0, "the saved token")).transpose()?;
        let addresses = list.iter().map(|text| discovery::parse_pinned_server(text, authority)).collect::<Result<_, _>>()?;
        Ok(ResolvedCluster { context: None, addresses, is_one_cluster, token })
    }
}

fn resolve_context(name: &str, context: &Context) -> Result<ResolvedCluster, Failure> {
    let server = |text: &String| match context.ca_digest {
        Some(authority) if text.starts_with("https://") => discovery::parse_pinned_server(text, authority),
        _ => discovery::parse_server(text),
    };
    let addresses = context.servers.iter().map(server).collect::<Result<Vec<_>, _>>()?;
    if addresses.is_empty() {
        return Err(Failure::usage(format!("the context `{name}` has no server"), "`shoal login URL` saves it again"));
    }
    let token = context.token.as_ref().map(|secret| parse_token(&secret.0, &format!("the token of context {name}"))).transpose()?;
    Ok(ResolvedCluster { context: Some(name.to_owned()), addresses, is_one_cluster: true, token })
}

/// The error does not contain the token.
pub fn parse_token(text: &str, whose: &str) -> Result<Token, Failure> {
    text.parse().map_err(|error| Failure::usage(format!("{whose} is not a token: {error}"), "`shoal token create` prints one"))
}

pub fn parse_authority(text: &str, whose: &str) -> Result<AuthorityDigest, Failure> {
    text.trim()
        .parse()
        .map_err(|error| Failure::usage(format!("{whose} is not the digest of a CA: {error}"), "`shoal ca show` on a server shows it"))
}

/// The failure when a token would be sent to `server` unencrypted.
pub fn plaintext_refusal(server: &Server) -> Failure {
    let message = format!("a token would be sent to {server} unencrypted");
    Failure::usage(message, "use its https:// address, or run the command on its machine")
}

/// Whether the connection is unencrypted and leaves this machine.
pub fn is_plaintext(server: &Server) -> bool {
    let Server::Http(authority) = server else { return false };
    let host = authority.rsplit_once(':').map_or(authority.as_str(), |(host, _)| host).trim_matches(['[', ']']);
    host != "localhost" && !host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

pub fn context_namespace(options: &ConnectionOptions, contexts: &Contexts) -> Option<Name> {
    options.effective_context(contexts).ok().flatten().and_then(|(_, context)| context.namespace.clone())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{super::config_file::SavedToken, *};

    const URL: &str = "https://10.0.0.1:7070";

    fn digest(byte: u8) -> AuthorityDigest {
        AuthorityDigest::from_bytes([byte; 32])
    }

    fn contexts(current: Option<&str>) -> Contexts {
        let context = |servers: &[&str], byte: u8| Context {
            servers: servers.iter().map(|server| (*server).to_owned()).collect(),
            ca_digest: Some(digest(byte)),
            token: Some(SavedToken(format!("shoal_token_{byte}"))),
            namespace: Some(format!("team-{byte}").parse().expect("a name")),
        };
        let all = [("prod", context(&[URL, "https://10.0.0.2:7070"], 1)), ("lab", context(&["https://lab:7070"], 2))];
        Contexts { current: current.map(str::to_owned), all: BTreeMap::from(all.map(|(name, context)| (name.to_owned(), context))) }
    }

    fn text(text: &str) -> Option<String> {
        Some(text.to_owned())
    }

    fn check(options: &ConnectionOptions, current: Option<&str>, expected: (&str, Option<&str>, Option<&str>)) {
        let resolved = options.resolve(&contexts(current)).unwrap_or_else(|failure| panic!("{options:?}: {}", failure.render(false)));
        let addresses = resolved.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        let token = expected.2.map(|text| text.parse::<Token>().expect("a token"));
        assert_eq!((addresses.as_str(), resolved.context.as_deref(), resolved.token), (expected.0, expected.1, token), "{options:?}");
    }

    #[test]
    fn options_override_variables_and_the_current_context() {
        let local = "unix:./.shoal/api.sock unix:/var/lib/shoal/api.sock http://127.0.0.1:7070";
        let both = "https://10.0.0.1:7070 https://10.0.0.2:7070";
        let nothing = ConnectionOptions::default();
        check(&nothing, None, (local, None, None));
        check(&nothing, Some("prod"), (both, Some("prod"), Some("shoal_token_1")));
        let variable = ConnectionOptions { server_variable: text("http://127.0.0.1:1"), ..nothing.clone() };
        check(&variable, Some("prod"), ("http://127.0.0.1:1", None, None));
        check(
            &ConnectionOptions { context: text("lab"), ..variable.clone() },
            Some("prod"),
            ("https://lab:7070", Some("lab"), Some("shoal_token_2")),
        );
        check(&ConnectionOptions { server: text("unix:a.sock"), ..variable.clone() }, Some("prod"), ("unix:a.sock", None, None));
        check(&ConnectionOptions { data_directory: Some("d".into()), ..variable }, Some("prod"), ("unix:d/api.sock", None, None));
        check(
            &ConnectionOptions { data_directory_variable: Some("d".into()), ..nothing.clone() },
            Some("prod"),
            ("unix:d/api.sock", None, None),
        );
        check(
            &ConnectionOptions { token_variable: text("shoal_other"), ..nothing },
            Some("prod"),
            (both, Some("prod"), Some("shoal_other")),
        );
    }

    #[test]
    fn https_server_needs_a_pinned_authority() {
        let server = ConnectionOptions { server: text(URL), ..ConnectionOptions::default() };
        check(&server, None, (URL, None, Some("shoal_token_1")));
        let pinned = ConnectionOptions { authority_variable: Some(digest(9).to_string()), ..server };
        check(&pinned, None, (URL, None, None));
        let unknown = ConnectionOptions { server: text("https://10.9.9.9:7070"), ..ConnectionOptions::default() };
        let refused = unknown.resolve(&contexts(None)).expect_err("not known").render(false);
        assert!(refused.contains("shoal login https://10.9.9.9:7070"), "{refused}");
    }

    #[test]
    fn server_may_be_a_list() {
        let options = |list: &str| ConnectionOptions { server_variable: text(list), ..ConnectionOptions::default() };
        let list = options("https://10.0.0.3:7070, https://10.0.0.2:7070");
        check(&list, None, ("https://10.0.0.3:7070 https://10.0.0.2:7070", None, Some("shoal_token_1")));
        assert!(list.resolve(&contexts(None)).is_ok_and(|resolved| resolved.is_one_cluster));
        check(&options("unix:a,b/api.sock"), None, ("unix:a,b/api.sock", None, None));
        for mixed in ["https://10.0.0.1:7070,http://10.0.0.2:7070", "https://10.0.0.1:7070,"] {
            assert!(options(mixed).resolve(&contexts(None)).is_err(), "{mixed}");
        }
    }

    #[test]
    fn rejects_bad_tokens_digests_and_plaintext_servers() {
        let check = |options: ConnectionOptions, expected: &str| {
            let refused = options.resolve(&contexts(None)).expect_err(expected).render(false);
            assert!(refused.contains(expected), "{refused}");
        };
        check(ConnectionOptions { context: text("none"), ..ConnectionOptions::default() }, "known contexts: lab, prod");
        check(ConnectionOptions { token_variable: text("two words"), ..ConnectionOptions::default() }, "SHOAL_TOKEN is not a token");
        check(ConnectionOptions { token_variable: text("shoal_x_y"), ..ConnectionOptions::default() }, "no server is named");
        let open =
            ConnectionOptions { server: text("http://10.0.0.1:7070"), token_variable: text("shoal_x_y"), ..ConnectionOptions::default() };
        check(open, "unencrypted");
        let wrong = ConnectionOptions { server: text(URL), authority_variable: text("abc"), ..ConnectionOptions::default() };
        check(wrong, "SHOAL_CA_DIGEST is not the digest");
        let loopback =
            ConnectionOptions { server: text("http://[::1]:7070"), token_variable: text("shoal_x_y"), ..ConnectionOptions::default() };
        assert!(loopback.resolve(&contexts(None)).is_ok());
    }

    #[test]
    fn namespace_comes_from_the_context_in_effect() {
        let of = |options: &ConnectionOptions| context_namespace(options, &contexts(Some("prod"))).map(|name| name.to_string());
        assert_eq!(of(&ConnectionOptions::default()).as_deref(), Some("team-1"));
        assert_eq!(of(&ConnectionOptions { context: text("lab"), ..ConnectionOptions::default() }).as_deref(), Some("team-2"));
        assert_eq!(of(&ConnectionOptions { server: text("unix:a.sock"), ..ConnectionOptions::default() }), None);
    }
}
