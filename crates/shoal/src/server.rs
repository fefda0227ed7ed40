//! `shoal server` and `shoal worker`: converts flags and environment variables to the options of a node.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use cli::{discovery::SYSTEM_DATA_DIRECTORY, failure::Failure, globals::Globals, output::age::parse_span, session};
use model::quantity::Bytes;

use supervisor::{
    FormOptions, JoinOptions, LogFormat, LogOptions, NodeAttributes, NodeKind, PeerList, Profile, RetentionOptions, ServerOptions,
};

/// The default of `--http`.
const DEFAULT_HTTP: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 8080);

/// The default when there are certificates.
const DEFAULT_HTTPS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 8443);

#[derive(Debug, Args)]
#[command(after_help = "The data directory is --data-dir or SHOAL_DATA_DIR [default: /var/lib/shoal].")]
pub struct ServerArgs {
    /// The address of the API; a non-loopback address requires TLS and a token. Port 0 selects a free port.
    #[arg(long, env = "SHOAL_API", value_name = "ADDRESS", default_value = "127.0.0.1:7070", value_parser = parse_listen_address)]
    api: SocketAddr,
    /// The address for other nodes, always with TLS; port 0 selects a free port.
    #[arg(long, env = "SHOAL_PEER", value_name = "ADDRESS", default_value = "0.0.0.0:7071", value_parser = parse_listen_address)]
    peer: SocketAddr,
    /// Join the cluster of this server instead of creating one.
    #[arg(long, env = "SHOAL_JOIN", value_name = "HOST[:PORT]", value_parser = parse_host)]
    join: Option<String>,
    /// The number of servers that form a cluster, including this one; start each with the same --expect, --peers and
    /// --token-file.
    #[arg(long, env = "SHOAL_EXPECT", value_name = "N", requires = "peers", conflicts_with = "join")]
    expect: Option<usize>,
    /// The peer addresses of these servers, including this one: the alphabetically first creates the cluster, the
    /// others join it.
    #[arg(long, env = "SHOAL_PEERS", value_name = "HOST[:PORT],…", value_delimiter = ',', requires = "expect")]
    peers: Vec<String>,
    /// Run only the control plane: no gateway, no instances.
    #[arg(long, env = "SHOAL_NO_WORKER", value_parser = clap::builder::BoolishValueParser::new())]
    no_worker: bool,
    /// Raft timeouts: `lan` with 100 ms heartbeats, `cloud` for several zones or network disks, `wan` for several
    /// regions.
    #[arg(long, env = "SHOAL_PROFILE", value_enum, default_value = "lan")]
    profile: ProfileArg,
    /// Take over the name and the role of this lost server, with a new id.
    #[arg(long, env = "SHOAL_REPLACE", value_name = "NODE", requires = "join", conflicts_with = "expect")]
    replace: Option<String>,
    /// The API address to advertise [default: the address it listens on].
    #[arg(long, env = "SHOAL_ADVERTISE_API", value_name = "HOST[:PORT]")]
    advertise_api: Option<String>,
    /// The peer address to advertise [default: the address from which this machine reaches other nodes].
    #[arg(long, env = "SHOAL_ADVERTISE_PEER", value_name = "HOST[:PORT]")]
    advertise_peer: Option<String>,
    #[command(flatten)]
    node: CommonNodeArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "The data directory is --data-dir or SHOAL_DATA_DIR [default: /var/lib/shoal].")]
pub struct WorkerArgs {
    /// A server of the cluster.
    #[arg(long, env = "SHOAL_JOIN", value_name = "HOST[:PORT]", value_parser = parse_host)]
    join: String,
    /// Take over the name and the role of this lost worker, with a new id.
    #[arg(long, env = "SHOAL_REPLACE", value_name = "NODE")]
    replace: Option<String>,
    /// Accept no clients: the worker opens no gateway port, and receives only its own apps and the targets of their links.
    #[arg(long, env = "SHOAL_NO_INGRESS", value_parser = clap::builder::BoolishValueParser::new())]
    no_ingress: bool,
    #[command(flatten)]
    node: CommonNodeArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ProfileArg {
    /// One network, local disks.
    Lan,
    /// Several zones, or network disks.
    Cloud,
    /// Several regions.
    Wan,
}

/// Flags of servers and workers.
#[derive(Debug, Args)]
pub struct CommonNodeArgs {
    /// A file with the token that lets this node into the cluster; not needed after it has joined. Without it,
    /// SHOAL_JOIN_TOKEN may hold the token itself.
    #[arg(long, env = "SHOAL_JOIN_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// The address of this node's worker for control planes of other nodes, always with TLS; port 0 selects a free
    /// port.
    #[arg(long, env = "SHOAL_MESH", value_name = "ADDRESS", default_value = "0.0.0.0:7072", value_parser = parse_listen_address)]
    mesh: SocketAddr,
    /// The host to advertise for every port that has no flag of its own [default: the address from which this machine reaches other
    /// nodes].
    #[arg(long, env = "SHOAL_ADVERTISE", value_name = "HOST")]
    advertise: Option<String>,
    /// The mesh address to advertise.
    #[arg(long, env = "SHOAL_ADVERTISE_MESH", value_name = "HOST[:PORT]")]
    advertise_mesh: Option<String>,
    /// The failure domain of the node: a rack or a data center.
    #[arg(long, env = "SHOAL_ZONE", value_name = "ZONE")]
    zone: Option<String>,
    /// The geographic region of the node.
    #[arg(long, env = "SHOAL_REGION", value_name = "REGION")]
    region: Option<String>,
    /// A label to select the node by; can be repeated.
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = parse_label)]
    labels: Vec<(String, String)>,
    /// Several labels at once; --label overrides them.
    #[arg(long = "labels", env = "SHOAL_LABELS", value_name = "KEY=VALUE,…", value_delimiter = ',', value_parser = parse_label)]
    label_list: Vec<(String, String)>,
    /// A taint: only components that list it in `placement.tolerations` run on this node; can be repeated.
    #[arg(long = "taint", env = "SHOAL_TAINTS", value_name = "KEY[=VALUE]", value_delimiter = ',', value_parser = parse_taint)]
    taints: Vec<(String, String)>,
    /// The address of the gateway; port 0 selects a free port.
    #[arg(long, env = "SHOAL_HTTP", value_name = "ADDRESS", default_value_t = DEFAULT_HTTP, value_parser = parse_listen_address)]
    http: SocketAddr,
    /// The TLS address of the gateway; port 0 selects a free port [default: 0.0.0.0:8443 with --cert-dir, else none].
    #[arg(long, env = "SHOAL_HTTPS", value_name = "ADDRESS", value_parser = parse_listen_address)]
    https: Option<SocketAddr>,
    /// The public port of --https when a proxy or NAT maps it; plain HTTP is redirected there.
    #[arg(long, env = "SHOAL_ADVERTISE_HTTPS", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    advertise_https: Option<u16>,
    /// A directory with certificates, in addition to those in Secrets: NAME.crt and NAME.key, or NAME/tls.crt and
    /// NAME/tls.key. Changes are reloaded.
    #[arg(long, env = "SHOAL_CERT_DIR", value_name = "DIR")]
    cert_dir: Option<PathBuf>,
    /// Let `localhost` routes answer clients on other machines, as behind the port mapping of a container.
    #[arg(long, env = "SHOAL_PUBLIC_LOCALHOST", value_parser = clap::builder::BoolishValueParser::new())]
    public_localhost: bool,
    /// The address for Prometheus metrics [default: none].
    #[arg(long, env = "SHOAL_METRICS", value_name = "ADDRESS", value_parser = parse_listen_address)]
    metrics: Option<SocketAddr>,
    /// The node's name, unique in the cluster [default: the host name].
    #[arg(long, env = "SHOAL_NODE_NAME")]
    name: Option<String>,
    /// Networks whose forwarding headers the gateway trusts, such as 10.0.0.0/8.
    #[arg(long, env = "SHOAL_TRUSTED_PROXIES", value_name = "NETWORK", value_delimiter = ',')]
    trusted_proxies: Vec<String>,
    /// Unload compiled code after this time without a request; 0s keeps it loaded.
    #[arg(long, env = "SHOAL_UNLOAD_AFTER", value_name = "TIME", default_value = "60s", value_parser = parse_span)]
    unload_after: Duration,
    /// Remove compiled code without an assignment when the code on disk exceeds this size [default: 16Gi].
    #[arg(long, env = "SHOAL_CODE_BYTES", value_name = "BYTES")]
    code_bytes: Option<Bytes>,
    /// Remove artifacts that no stored revision uses when the artifacts on disk exceed this size [default: 16Gi].
    #[arg(long, env = "SHOAL_ARTIFACT_BYTES", value_name = "BYTES")]
    artifact_bytes: Option<Bytes>,
    /// A file that is written as JSON when the node is ready.
    #[arg(long, env = "SHOAL_READY_FILE", value_name = "FILE")]
    ready_file: Option<PathBuf>,
    #[command(flatten)]
    guest_log: GuestLogArgs,
    #[command(flatten)]
    otlp: OtlpArgs,
    /// The format of the node's own log on stderr: text or JSON.
    #[arg(long, env = "SHOAL_LOG_FORMAT", value_enum, default_value = "text")]
    log_format: LogFormat,
    /// The filter for the node's own log, such as info,worker=debug [env: SHOAL_LOG] [default: info].
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
}

/// Rate limits of component logs.
#[derive(Debug, Clone, Copy, Args)]
pub struct GuestLogArgs {
    /// The log lines per second that one component may write, averaged over 4 s; further lines are only counted.
    #[arg(long, env = "SHOAL_GUEST_LOG_LINES", value_name = "NUMBER", default_value = "1000", value_parser = clap::value_parser!(u32).range(1..))]
    guest_log_lines: u32,
    /// The log bytes per second that one component may write.
    #[arg(long, env = "SHOAL_GUEST_LOG_BYTES", value_name = "SIZE", default_value = "256Ki")]
    guest_log_bytes: model::quantity::Bytes,
}

impl GuestLogArgs {
    pub fn rate(self) -> worker::LogRate {
        worker::LogRate { lines: self.guest_log_lines, bytes: self.guest_log_bytes.0.max(1) }
    }
}

#[derive(Debug, Clone, Args)]
pub struct OtlpArgs {
    /// An OTLP/HTTP collector for traces, such as http://127.0.0.1:4318 [default: no traces].
    #[arg(long, env = "SHOAL_OTLP", value_name = "URL")]
    otlp: Option<worker::Collector>,
    /// The fraction of traces that is recorded, from 0 to 1.
    #[arg(long, env = "SHOAL_OTLP_RATIO", value_name = "SHARE", default_value = "1")]
    otlp_ratio: worker::Ratio,
    /// A file of headers for the trace collector, one `Name: value` per line.
    #[arg(long, env = "SHOAL_OTLP_HEADERS_FILE", value_name = "FILE", requires = "otlp", value_parser = read_headers)]
    otlp_headers_file: Option<worker::CollectorHeaders>,
    /// An OTLP/HTTP collector for the output of components and Jobs [default: logs stay on the node].
    #[arg(long, env = "SHOAL_OTLP_LOGS", value_name = "URL")]
    otlp_logs: Option<worker::Collector>,
    /// A file of headers for the log collector, one `Name: value` per line.
    #[arg(long, env = "SHOAL_OTLP_LOGS_HEADERS_FILE", value_name = "FILE", requires = "otlp_logs", value_parser = read_headers)]
    otlp_logs_headers_file: Option<worker::CollectorHeaders>,
    /// Also send access logs to the log collector.
    #[arg(long, env = "SHOAL_OTLP_ACCESS_LOGS", requires = "otlp_logs", value_parser = clap::builder::BoolishValueParser::new())]
    otlp_access_logs: bool,
}

impl OtlpArgs {
    pub fn settings(self) -> worker::OtlpSettings {
        let headers = self.otlp_headers_file.unwrap_or_default();
        let traces = self.otlp.map(|collector| worker::TraceSettings { collector, headers, ratio: self.otlp_ratio });
        let headers = self.otlp_logs_headers_file.unwrap_or_default();
        let logs = self.otlp_logs.map(|collector| worker::LogExportSettings { collector, headers, access: self.otlp_access_logs });
        worker::OtlpSettings { traces, logs }
    }
}

/// The file is read here because the worker process has no access to it.
fn read_headers(path: &str) -> Result<worker::CollectorHeaders, Box<dyn std::error::Error + Send + Sync>> {
    let text = model::syntax::text::decode(std::fs::read(path)?).map_err(|error| format!("{error}; {}", error.help(path)))?;
    Ok(text.parse()?)
}

/// # Errors
/// The token file cannot be read, or flags conflict.
pub fn server_options(args: ServerArgs, globals: &Globals) -> Result<ServerOptions, Failure> {
    let part = if args.no_worker { NodeKind::ControlPlane } else { NodeKind::Both };
    let name = args.node.name.clone();
    let data = data_directory(globals);
    if args.node.token_file.is_some() && args.join.is_none() && args.expect.is_none() && !supervisor::is_member(&data) {
        let help = "name a server of the cluster with --join HOST, or the servers that form one with --expect N --peers A,B,C";
        return Err(Failure::usage("--token-file lets this server into a cluster, and no cluster is named", help));
    }
    let token = read_join_token(args.node.token_file.as_deref(), &data)?;
    let form = form_options(args.expect, &args.peers, token.clone())?;
    let mut options = args.node.options(part, args.join, token, data);
    options.form = form;
    apply_replace(&mut options, args.replace, name)?;
    options.api = args.api;
    options.peer = Some(args.peer);
    options.attributes.advertise_api = args.advertise_api.or(options.attributes.advertise_api);
    options.attributes.advertise_peer = args.advertise_peer.or(options.attributes.advertise_peer);
    options.profile = match args.profile {
        ProfileArg::Lan => Profile::Lan,
        ProfileArg::Cloud => Profile::Cloud,
        ProfileArg::Wan => Profile::Wan,
    };
    Ok(options)
}

/// The options for forming a cluster; none without `--expect`.
fn form_options(expect: Option<usize>, peers: &[String], token: Option<String>) -> Result<Option<FormOptions>, Failure> {
    let Some(expect) = expect else { return Ok(None) };
    let peers = PeerList::new(expect, peers).map_err(|error| {
        Failure::usage(error.to_string(), "for instance   --expect 3 --peers a.example,b.example,c.example   the same on all three")
    })?;
    Ok(Some(FormOptions { peers, token }))
}

/// # Errors
/// The token file cannot be read.
pub fn worker_options(args: WorkerArgs, globals: &Globals) -> Result<ServerOptions, Failure> {
    let name = args.node.name.clone();
    let data = data_directory(globals);
    let token = read_join_token(args.node.token_file.as_deref(), &data)?;
    let mut options = args.node.options(NodeKind::Worker, Some(args.join), token, data);
    apply_replace(&mut options, args.replace, name)?;
    if args.no_ingress {
        remove_ingress(&mut options)?;
    }
    Ok(options)
}

fn remove_ingress(options: &mut ServerOptions) -> Result<(), Failure> {
    let for_clients = [
        // The systemd unit of the package sets the variable on every node.
        ("--http", std::env::args_os().any(|word| word == "--http" || word.as_encoded_bytes().starts_with(b"--http="))),
        ("--cert-dir", options.certificate_directory.is_some()),
        ("--https", options.https.is_some()),
        ("--advertise-https", options.advertise_https.is_some()),
        ("--trusted-proxies", !options.trusted_proxies.is_empty()),
    ];
    if let Some((flag, _)) = for_clients.into_iter().find(|(_, is_set)| *is_set) {
        let help = format!("remove --no-ingress, or remove {flag} and its environment variable");
        return Err(Failure::usage(format!("{flag} configures the gateway for clients, and --no-ingress accepts no clients"), help));
    }
    options.http = None;
    options.attributes.labels.insert(api::node::INGRESS_LABEL.to_owned(), false.to_string());
    Ok(())
}

/// Lets the node take over the name of `replaced`. `name` is the value of `--name`.
fn apply_replace(options: &mut ServerOptions, replaced: Option<String>, name: Option<String>) -> Result<(), Failure> {
    if let Some(replaced) = &replaced {
        if name.is_some_and(|name| name != *replaced) {
            let message = format!("--replace {replaced} takes over the name `{replaced}`, and --name sets a different name");
            return Err(Failure::usage(message, "remove --name"));
        }
        options.name.clone_from(replaced);
    }
    if let Some(join) = &mut options.join {
        join.replaces = replaced;
    }
    Ok(())
}

impl CommonNodeArgs {
    fn options(self, part: NodeKind, join: Option<String>, token: Option<String>, data_directory: PathBuf) -> ServerOptions {
        let upkeep = RetentionOptions::default();
        ServerOptions {
            is_development: false,
            public_localhost: self.public_localhost,
            kind: part,
            join: join.map(|address| JoinOptions { address, token: token.clone(), replaces: None }),
            form: None,
            peer: None,
            mesh: part.has_worker().then_some(self.mesh),
            attributes: NodeAttributes {
                zone: self.zone,
                region: self.region,
                labels: self.label_list.into_iter().chain(self.labels).chain(self.taints).collect(),
                advertise_peer: self.advertise.clone(),
                advertise_mesh: self.advertise_mesh.or_else(|| self.advertise.clone()),
                advertise_api: self.advertise,
            },
            profile: Profile::default(),
            data_directory,
            name: self.name.unwrap_or_else(session::host_name),
            api: SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0),
            http: Some(self.http),
            https: self.https.or(self.cert_dir.is_some().then_some(DEFAULT_HTTPS)),
            advertise_https: self.advertise_https,
            certificate_directory: self.cert_dir,
            token,
            token_file: self.token_file,
            metrics: self.metrics,
            ready_file: self.ready_file,
            trusted_proxies: self.trusted_proxies,
            guest_log: self.guest_log.rate(),
            otlp: self.otlp.settings(),
            retention: RetentionOptions {
                unload_after: self.unload_after,
                code_bytes_max: self.code_bytes.map_or(upkeep.code_bytes_max, |bytes| bytes.0),
                artifact_bytes_max: self.artifact_bytes.map_or(upkeep.artifact_bytes_max, |bytes| bytes.0),
            },
            log: LogOptions { format: self.log_format, filter: self.log },
        }
    }
}

fn data_directory(globals: &Globals) -> PathBuf {
    session::data_directory(globals).unwrap_or_else(|| SYSTEM_DATA_DIRECTORY.into())
}

/// Reads the join token from `file` or the environment. It is never an argument, because all users can read those. A
/// node that has joined needs no token and starts after the file was deleted.
fn read_join_token(file: Option<&Path>, data: &Path) -> Result<Option<String>, Failure> {
    let Some(file) = file else {
        return Ok(std::env::var("SHOAL_JOIN_TOKEN").ok().map(|token| token.trim().to_owned()).filter(|token| !token.is_empty()));
    };
    match std::fs::read(file).and_then(|bytes| Ok(model::syntax::text::decode(bytes)?)) {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(_) if supervisor::is_member(data) => Ok(None),
        Err(error) => Err(Failure::usage(format!("cannot read the token in {}: {error}", file.display()), "name a readable file")),
    }
}

/// Parses an address to listen on.
pub fn parse_listen_address(text: &str) -> Result<SocketAddr, String> {
    text.parse()
        .map_err(|_| format!("`{text}` is not an IP address with a port; write it like 127.0.0.1:7070, or 0.0.0.0:7070 for every network"))
}

/// A URL would fail as a host name only after endless retries.
fn parse_host(text: &str) -> Result<String, String> {
    match text.split_once("://") {
        Some(_) => Err("write HOST, or HOST:PORT if the servers' peer port is not 7071".to_owned()),
        None => Ok(text.to_owned()),
    }
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("`{text}` is not KEY=VALUE"))?;
    if key.is_empty() { Err(format!("`{text}` names nothing")) } else { Ok((key.to_owned(), value.to_owned())) }
}

/// As the label that stands for it.
fn parse_taint(text: &str) -> Result<(String, String), String> {
    model::placement::Taint::parse(text).map(model::placement::Taint::label)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        guest_log: GuestLogArgs,
        #[command(flatten)]
        otlp: OtlpArgs,
    }

    #[test]
    fn validates_expect_and_peers() {
        let parse = |expect: usize, peers: &[&str]| {
            let peers: Vec<String> = peers.iter().map(|&peer| peer.to_owned()).collect();
            form_options(Some(expect), &peers, None)
                .map(|form| form.expect("--expect is set").peers.all().to_vec())
                .map_err(|failure| failure.render(false))
        };
        assert_eq!(parse(2, &["b", "a:1"]).ok(), Some(vec!["a:1".to_owned(), "b:7071".to_owned()]));
        let refused = parse(3, &["a", "b"]).expect_err("the numbers differ");
        assert!(refused.contains("--expect 3 and --peers with 2 addresses") && refused.contains("help: for instance"), "{refused}");
        assert!(form_options(None, &[], None).is_ok_and(|form| form.is_none()));
    }

    #[test]
    fn member_starts_without_join_token() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = directory.path();
        let file = directory.path().join("token");
        let read = || read_join_token(Some(&file), data).map_err(|failure| failure.render(false));
        assert!(read().expect_err("a token is required").contains("cannot read the token in"));
        std::fs::write(data.join("node.json"), "{}").expect("written");
        assert_eq!(read(), Ok(None));
        std::fs::write(&file, "a token\n").expect("written");
        assert_eq!(read(), Ok(Some("a token".to_owned())), "the server rejects the token of another cluster later");
    }

    /// Goal: drop-ins of a service need no command line of their own.
    #[test]
    fn every_flag_has_a_variable() {
        let command = ServerArgs::augment_args(clap::Command::new("server"));
        let without: Vec<_> = command.get_arguments().filter(|flag| flag.get_env().is_none()).filter_map(clap::Arg::get_long).collect();
        assert_eq!(without, ["label", "log"], "these have SHOAL_LABELS and SHOAL_LOG");
    }

    #[test]
    fn join_takes_a_host_and_no_url() {
        assert_eq!(["10.0.0.1", "a.example:7071", "[fd00::1]:7071"].map(|text| parse_host(text).is_ok()), [true; 3]);
        assert!(parse_host("https://10.0.0.1:7070").is_err());
    }

    #[test]
    fn traces_logs_and_access_logs_are_enabled_separately() {
        let parse = |flags: &str| TestCli::try_parse_from(format!("shoal {flags}").split(' ')).map(|line| line.otlp.settings());
        for (flags, ratio, access) in [
            ("--otlp-ratio 0.5", None, None),
            ("--otlp http://127.0.0.1:4318 --otlp-ratio 0.5", Some(500_000), None),
            ("--otlp-logs https://collector", None, Some(false)),
            ("--otlp-logs https://collector --otlp-access-logs", None, Some(true)),
        ] {
            let settings = parse(flags).expect(flags);
            assert_eq!(settings.traces.map(|traces| traces.ratio.0), ratio, "{flags}");
            assert_eq!(settings.logs.map(|logs| logs.access), access, "{flags}");
        }
        for (flags, message) in [
            ("--otlp https://collector --otlp-access-logs", "--otlp-logs <URL>"),
            ("--otlp-logs https://collector --otlp-headers-file /dev/null", "--otlp <URL>"),
            ("--otlp-logs https://collector --otlp-logs-headers-file /missing", "No such file"),
        ] {
            let error = parse(flags).expect_err(flags).to_string();
            assert!(error.contains(message), "{error}");
        }
    }

    #[test]
    fn guest_log_rate_defaults_to_the_worker_standard() {
        let rate = |words: &[&str]| TestCli::try_parse_from([&["shoal"], words].concat()).map(|line| line.guest_log.rate());
        assert_eq!(rate(&[]).ok(), Some(worker::LogRate::standard()));
        let set = rate(&["--guest-log-lines", "5", "--guest-log-bytes", "1Mi"]);
        assert_eq!(set.ok(), Some(worker::LogRate { lines: 5, bytes: 1 << 20 }));
        assert!(rate(&["--guest-log-lines", "0"]).is_err());
    }
}
