//! An issuer of JSON Web Tokens on loopback, with one RSA key that openssl makes and signs with.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::process;

pub const AUDIENCE: &str = "bench";

/// It serves its key until this program ends.
pub struct Issuer {
    pub url: String,
    /// Valid for a day.
    pub token: String,
}

impl Issuer {
    pub fn start() -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let openssl = |line: &str| process::output(Command::new("openssl").args(line.split(' ')).current_dir(&directory));
        openssl("genrsa -out key.pem 2048")?;
        let printed = openssl("rsa -in key.pem -modulus -noout")?;
        let hex = printed.trim().strip_prefix("Modulus=").context("openssl printed no modulus")?;
        let modulus = (0..hex.len() / 2).map(|at| u8::from_str_radix(&hex[at * 2..][..2], 16)).collect::<Result<Vec<_>, _>>()?;

        let listener = TcpListener::bind("127.0.0.1:0")?;
        let url = format!("http://{}", listener.local_addr()?);
        let expires = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() + 86_400;
        let parts = [json!({"alg": "RS256", "kid": "one"}), json!({"iss": url, "aud": AUDIENCE, "sub": "ana", "exp": expires})];
        let signed = parts.map(|part| base64url(part.to_string().as_bytes())).join(".");
        fs::write(directory.path().join("signed"), &signed)?;
        openssl("dgst -sha256 -sign key.pem -out signature signed")?;
        let token = format!("{signed}.{}", base64url(&fs::read(directory.path().join("signature"))?));

        // One document is both the discovery and the key set.
        let key = json!({"kty": "RSA", "kid": "one", "n": base64url(&modulus), "e": "AQAB"});
        let document = json!({"issuer": url, "jwks_uri": format!("{url}/keys"), "keys": [key]});
        std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(answer(&stream, &document))));
        Ok(Self { url, token })
    }
}

fn answer(mut stream: &TcpStream, document: &Value) -> std::io::Result<()> {
    BufReader::new(stream).lines().map_while(Result::ok).find(String::is_empty);
    let body = document.to_string();
    write!(stream, "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
}

/// Without padding.
fn base64url(bytes: &[u8]) -> String {
    const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let letters = |chunk: &[u8]| {
        let bits = chunk.iter().zip([16, 8, 0]).fold(0, |bits, (byte, shift)| bits | (usize::from(*byte) << shift));
        [18, 12, 6, 0].into_iter().take(chunk.len() + 1).map(move |shift| char::from(ALPHABET[(bits >> shift) & 63]))
    };
    bytes.chunks(3).flat_map(letters).collect()
}
