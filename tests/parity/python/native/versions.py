"""Usage: versions.py NAME==VERSION... Runs the native code of each package, and checks that the engine has no other package."""

import importlib.metadata
import sys
from datetime import date
from decimal import Decimal
from unittest import TestCase

from . import probes


def check_pydantic() -> None:
    import pydantic
    import pydantic_core

    class Order(pydantic.BaseModel):
        product: str = pydantic.Field(pattern=r"^\w+$")
        price: Decimal
        due: date
        count: int

    # The attribute comes from the compiled module.
    assert pydantic_core.__version__ == importlib.metadata.version("pydantic-core")
    text = '{"product":"Größe","price":"1.10","due":"2026-04-01","count":1099511627776}'
    for _ in range(1000):
        assert Order.model_validate_json(text).model_dump_json() == text
    with TestCase().assertRaisesRegex(pydantic.ValidationError, "4 validation errors"):
        Order.model_validate({"product": "a b", "price": "x"})


def check_cryptography() -> None:
    encrypted, decrypted = probes.ciphers()
    assert encrypted.hex().startswith("bac23849") and decrypted == b"text"
    assert [claims["sub"] for claims in probes.tokens()] == ["RS256", "ES256", "EdDSA"]


def check_bcrypt() -> None:
    import bcrypt

    hashed = bcrypt.hashpw(b"right", bcrypt.gensalt(4))
    assert bcrypt.checkpw(b"right", hashed) and not bcrypt.checkpw(b"wrong", hashed)


def check_jiter() -> None:
    import jiter

    assert jiter.from_json(b'{"a": [1.5, null, "text"]}') == {"a": [1.5, None, "text"]}


def check_rpds() -> None:
    import rpds

    assert dict(rpds.HashTrieMap({"a": 1}).insert("b", 2)) == {"a": 1, "b": 2}


CHECKS = {
    "pydantic": check_pydantic,
    "cryptography": check_cryptography,
    "bcrypt": check_bcrypt,
    "jiter": check_jiter,
    "rpds-py": check_rpds,
}

for requirement in sys.argv[1:]:
    name = requirement.partition("==")[0]
    CHECKS[name]()
    print(f"{name}=={importlib.metadata.version(name)} works")
linked = [module for module in sys.modules["shoal_sandbox.files.modules"].linked if "." in module]
assert len(linked) == len(sys.argv[1:]), linked
