"""Hashes and passwords."""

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
