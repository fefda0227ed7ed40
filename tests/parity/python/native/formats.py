"""Argon2, Brotli and Pillow."""

import hashlib
import io
import tempfile
from typing import Any

import argon2
import brotli
from PIL import Image, ImageFilter, ImageOps

from .postgres import failure_of


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]


def hash_password() -> str:
    return str(argon2.PasswordHasher().hash("Größe"))


def verify(encoded: str) -> bool:
    """A hash of the other side also has the default parameters of this side."""
    hasher = argon2.PasswordHasher()
    failure_of(lambda: hasher.verify(encoded, "wrong"), "does not match")
    return bool(hasher.verify(encoded, "Größe") and not hasher.check_needs_rehash(encoded))


def probe_argon2() -> Any:
    low = argon2.low_level
    functions = (low.hash_secret, low.hash_secret_raw)
    hashes = [
        function(secret, b"some salt", 2, 64, 4, 20, kind) for function in functions for kind in low.Type for secret in (b"a\0b", b"")
    ]
    return hashes, failure_of(lambda: low.hash_secret(b"", b"short", 1, 8, 1, 16, low.Type.ID), "Salt is too short")


def probe_brotli() -> Any:
    text = b"".join(b"line %d\n" % at for at in range(20_000))
    packed = brotli.compress(text, quality=5)
    return digest(packed), brotli.decompress(packed) == text, failure_of(lambda: brotli.decompress(packed[:-9]), "rotli")


def picture() -> Any:
    gradient = Image.linear_gradient("L")
    return Image.merge("RGB", [gradient, gradient.rotate(90), Image.radial_gradient("L")])


def decode_square(side: int) -> None:
    """The file is small, and its pixels take four bytes each."""
    Image.new("1", (side, side)).save(file := io.BytesIO(), "PNG")
    Image.open(file).convert("RGB")


def probe_image_formats() -> Any:
    results = []
    for kind, options in [
        ("JPEG", {}),
        ("JPEG", {"progressive": True}),
        ("PNG", {}),
        ("WEBP", {}),
        ("WEBP", {"lossless": True}),
        ("GIF", {}),
    ]:
        # With a file, the encoder writes to the descriptor.
        with tempfile.TemporaryFile() as file:
            picture().save(file, kind, **options)
            with Image.open(file) as image:
                small = ImageOps.fit(image.convert("RGB"), (64, 48)).filter(ImageFilter.SHARPEN)
                results.append((image.format, digest(small.tobytes())))
    return results


def probe_damaged_jpeg() -> Any:
    """libjpeg reports the error with `longjmp`."""
    picture().save(file := io.BytesIO(), "JPEG")
    damaged = file.getvalue().replace(b"\xff\xc4\x00\x1f\x00", b"\xff\xc4\x00\x1f\x0f")
    return [failure_of(lambda: Image.open(io.BytesIO(damaged)).load(), "broken data stream") for _ in range(2000)][-1]
