//! Certificate files in the layouts that tools produce, with the real binary: the chains that clients receive, and the log lines about unused files.

use std::{fs, path::Path, sync::Arc};

use cluster_tests::{
    binary, eventually, guest,
    node::Node,
    raw,
    tls::{connect, send_h1},
};
use http::Request;
use http_body_util::Full;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::{ClientConfig, RootCertStore};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn params(name: &str, hosts: &[&str]) -> CertificateParams {
    let mut params = CertificateParams::new(hosts.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// A root CA, and an intermediate CA that issues the server certificates.
fn authorities() -> (Authority, Authority) {
    let ca_params = |name: &str| {
        let mut params = params(name, &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (params, KeyPair::generate().unwrap())
    };
    let (root_params, root_key) = ca_params("root");
    let root = Authority::self_signed(root_params, root_key).unwrap();
    let (params, key) = ca_params("intermediate");
    let intermediate = Authority::signed_by(params, key, &root).unwrap();
    (root, intermediate)
}

/// Issues a certificate for `hosts`; returns it with its key as PEM.
fn issue(by: &Authority, hosts: &[&str]) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    (params(hosts[0], hosts).signed_by(&key, by).unwrap().pem(), key.serialize_pem())
}

/// A client that trusts only `root`.
fn client(root: &Authority) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(root.der().clone()).unwrap();
    let provider = cluster_tests::tls::provider();
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    Arc::new(builder.with_root_certificates(roots).with_no_client_auth())
}

fn write(directory: &Path, files: &[(&str, &str)]) {
    fs::create_dir_all(directory).unwrap();
    files.iter().for_each(|(name, text)| fs::write(directory.join(name), text).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_complete_chains_also_for_ip_addresses() {
    let (root, intermediate) = authorities();
    let directory = tempfile::tempdir().unwrap();
    let certificates = directory.path().join("certificates");
    let (shop, shop_key) = issue(&intermediate, &["shop.localhost", "*.localhost"]);
    let (address, address_key) = issue(&intermediate, &["127.0.0.1"]);
    let files = [
        // Concatenated without a line feed, beside the issuer file that lego writes.
        ("shop.localhost.crt", format!("{}{}", shop.trim_end(), intermediate.pem())),
        ("shop.localhost.issuer.crt", intermediate.pem()),
        ("shop.localhost.key", shop_key),
        // Issuer first, with a byte-order mark.
        ("the-address.crt", format!("\u{feff}{}{address}", intermediate.pem())),
        ("the-address.key", address_key),
    ];
    write(&certificates, &files.each_ref().map(|(name, text)| (*name, text.as_str())));
    let path = certificates.to_str().unwrap().to_owned();
    let node = Node::start_in(directory, &["--https", "127.0.0.1:0", "--cert-dir", &path]).await;

    let (blog, blog_key) = issue(&intermediate, &["blog.localhost"]);
    let chain = node.write("blog.crt", &format!("{}{}", intermediate.pem().trim_end(), blog));
    let key = node.write("blog.key", &blog_key);
    node.shoal(&["secret", "set", "blog", "--type", "tls", "--cert", chain.to_str().unwrap(), "--key", key.to_str().unwrap()]).expect(0);
    let routes = "[{host: shop.localhost}, {host: 127.0.0.1}, {host: blog.localhost, tls: {secret: blog}}]";
    let source = guest("hello").display().to_string();
    let app = "apiVersion: shoal.dev/v1\nkind: App\nmetadata: {name: hello}\nspec:\n  components:\n";
    node.apply(&format!("{app}    web: {{source: {source}, routes: {routes}}}\n")).expect(0);

    let client = client(&root);
    for host in ["shop.localhost", "127.0.0.1", "blog.localhost"] {
        let stream = eventually("a certificate that the client trusts", || async { connect(&node.https, host, &client).await.ok() }).await;
        let request = Request::get("/").header("host", host).body(Full::default()).unwrap();
        assert_eq!(send_h1(stream, request).await.unwrap().status, 200, "{host}");
    }
    let metrics = raw::get(&node.metrics, "localhost", "/metrics").await.unwrap().body;
    assert!(!metrics.contains("shoal_gateway_certificate_broken{"), "{metrics}");
    assert!(metrics.contains("shoal_gateway_certificate_renew_by_seconds{name=\"the-address\"}"), "{metrics}");
    let log = node.log();
    assert_eq!(log.matches("`*.localhost` (a wildcard must be followed by at least two labels)").count(), 1, "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_logs_why_a_certificate_is_unused() {
    let (_, intermediate) = authorities();
    let directory = tempfile::tempdir().unwrap();
    let certificates = directory.path().join("certificates");
    let (chain, key) = issue(&intermediate, &["a.localhost"]);
    write(&certificates, &[("a.crt", &chain), ("a.key", &key), ("b.crt", &chain)]);
    let mut dev = std::process::Command::new(binary());
    dev.args(["dev", "--api", "127.0.0.1:0", "--http", "127.0.0.1:0", "--https", "127.0.0.1:0", "--data-dir"])
        .arg(directory.path().join("data"));
    dev.arg("--ready-file").arg(directory.path().join("ready.json")).arg("--cert-dir").arg(&certificates);
    dev.current_dir(directory.path()).stdin(std::process::Stdio::null());
    let node = Node::spawn(directory, dev).await;
    let log = node.log();
    assert!(log.contains("E0513") && log.contains("there is no b.key for b.crt"), "{log}");
}
