//! Three etcd servers on this machine and a client of their gRPC interface, as the baseline for Stores.

use std::process::{Child, Command, Stdio};

use anyhow::{Result, ensure};
use bytes::Bytes;
use cluster_tests::{eventually, free_address, raw};
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustix::process::Pid;
use tokio::net::TcpStream;

pub struct Etcd {
    members: Vec<(Command, Child)>,
    pub addresses: Vec<String>,
    _directory: tempfile::TempDir,
}

impl Etcd {
    /// With its default settings.
    pub async fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let addresses: Vec<String> = (0..3).map(|_| free_address()).collect();
        let peers: Vec<String> = (0..3).map(|_| format!("http://{}", free_address())).collect();
        let all: Vec<String> = peers.iter().enumerate().map(|(number, peer)| format!("m{number}={peer}")).collect();
        let member = |(number, (address, peer)): (usize, (&String, &String))| {
            let mut command = Command::new("etcd");
            let url = format!("http://{address}");
            command.args(["--name", &format!("m{number}"), "--initial-cluster", &all.join(",")]);
            command.args([
                "--listen-client-urls",
                &url,
                "--advertise-client-urls",
                &url,
                "--listen-peer-urls",
                peer,
                "--initial-advertise-peer-urls",
                peer,
            ]);
            let child = command
                .current_dir(directory.path())
                .stderr(Stdio::null())
                .spawn()
                .expect("etcd is installed: apt-get install etcd-server");
            (command, child)
        };
        let etcd = Self { members: addresses.iter().zip(&peers).enumerate().map(member).collect(), addresses, _directory: directory };
        etcd.leader().await;
        etcd
    }

    pub fn processes(&self) -> Vec<Pid> {
        self.members.iter().map(|(_, child)| Pid::from_child(child)).collect()
    }

    /// The position of the leader, once all members know one.
    pub async fn leader(&self) -> usize {
        eventually("a leader of etcd", || async {
            let mut pages = Vec::new();
            for address in &self.addresses {
                pages
                    .push(raw::get(address, address, "/metrics").await.ok().filter(|page| page.body.contains("etcd_server_has_leader 1"))?);
            }
            pages.iter().position(|page| page.body.contains("etcd_server_is_leader 1"))
        })
        .await
    }

    pub fn kill_and_restart(&mut self, member: usize) {
        self.kill(member);
        self.restart(member);
    }

    pub fn kill(&mut self, member: usize) {
        let (_, child) = &mut self.members[member];
        child.kill().and_then(|()| child.wait()).expect("the member is killed");
    }

    pub fn restart(&mut self, member: usize) {
        let (command, child) = &mut self.members[member];
        *child = command.spawn().expect("etcd starts again");
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for (_, child) in &mut self.members {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

/// One connection.
pub struct EtcdClient {
    address: String,
    sender: Option<http2::SendRequest<Full<Bytes>>>,
}

impl EtcdClient {
    pub fn new(address: &str) -> Self {
        Self { address: address.to_owned(), sender: None }
    }

    /// `Put` with a value, a linearizable `Range` without. Both messages have the key as field 1, and `Put` the value as field 2.
    pub async fn call(&mut self, key: &str, value: Option<&[u8]>) -> Result<()> {
        let mut message = vec![0; 5];
        for (tag, field) in [(0x0a, Some(key.as_bytes())), (0x12, value)] {
            let Some(field) = field else { continue };
            // The length as a varint of two bytes.
            message.extend([tag, field.len() as u8 | 0x80, (field.len() >> 7) as u8].iter().chain(field));
        }
        let length = u32::try_from(message.len() - 5)?;
        message[1..5].copy_from_slice(&length.to_be_bytes());
        let uri = format!("http://{}/etcdserverpb.KV/{}", self.address, if value.is_some() { "Put" } else { "Range" });
        let request = Request::post(uri).header("content-type", "application/grpc").body(Full::new(Bytes::from(message)))?;
        let mut sender = match self.sender.take() {
            Some(sender) => sender,
            None => self.connect().await?,
        };
        let answer = sender.send_request(request).await?.into_body().collect().await?;
        ensure!(answer.trailers().is_some_and(|trailers| trailers["grpc-status"] == "0"), "etcd refused the call");
        self.sender = Some(sender);
        Ok(())
    }

    async fn connect(&self) -> Result<http2::SendRequest<Full<Bytes>>> {
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(sender)
    }
}
