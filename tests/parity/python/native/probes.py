"""Ciphers and signatures of the package cryptography."""

from typing import Any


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
