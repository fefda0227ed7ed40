"""Hashes, passwords, ciphers and signatures."""

import hashlib
import hmac
from typing import Any


def hashes() -> Any:
    return [hashlib.new(name, b"abc").hexdigest() for name in ("md5", "sha1", "sha512", "sha3_256", "blake2b")], hmac.digest(
        b"k", b"m", "sha256"
    )


def passwords() -> Any:
    from werkzeug.security import check_password_hash, generate_password_hash

    derived = hashlib.pbkdf2_hmac("sha256", b"pw", b"salt", 10_000), hashlib.scrypt(b"pw", salt=b"salt", n=1024, r=8, p=1)
    return derived, check_password_hash(generate_password_hash("pw"), "pw")


def ciphers() -> Any:
    from cryptography.fernet import Fernet
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    fernet = Fernet(Fernet.generate_key())
    return AESGCM(bytes(32)).encrypt(bytes(12), b"text", b"more"), fernet.decrypt(fernet.encrypt(b"text"))


def tokens() -> Any:
    import jwt
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

    keys: dict[str, Any] = {
        "RS256": rsa.generate_private_key(65537, 2048),
        "ES256": ec.generate_private_key(ec.SECP256R1()),
        "EdDSA": ed25519.Ed25519PrivateKey.generate(),
    }
    return [jwt.decode(jwt.encode({"sub": name}, key, name), key.public_key(), [name]) for name, key in keys.items()]
