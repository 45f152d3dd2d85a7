"""The envelope of a forwarded message: clear, or sealed with a key derived from a gossip key.

    clear    00 | message
    sealed   01 | salt (16) | AES-256-GCM(message) with its tag (16)

Sealing proves membership, and keeps forwarded data as private as gossip. Each envelope has its own
key, derived from the gossip key and a random salt with HKDF-SHA256. A (key, nonce) pair therefore
never repeats, here or in the gossip layer. An answer's key also depends on the request's salt. This
binds the answer to its request, and keeps a request from passing as an answer.

Requests are sealed with the primary key and opened with any key of the ring. An answer uses the
gossip key of its request. Forwarding thus keeps working during key rotation.
"""

from typing import Final
lazy from collections.abc import Iterable

# Lazy, to save memory and startup time in agents without keys.
lazy from cryptography.exceptions import InvalidTag
lazy from cryptography.hazmat.primitives.ciphers.aead import AESGCM
lazy from cryptography.hazmat.primitives.hashes import SHA256
lazy from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from gossip.errors import WireError

__all__ = ["OVERHEAD", "SALT_SIZE", "is_sealed", "open_clear", "open_sealed", "salt_of", "seal"]

SALT_SIZE: Final = 16
TAG_SIZE: Final = 16
OVERHEAD: Final = 1 + SALT_SIZE + TAG_SIZE
"""Bytes that the sealed form adds."""
CLEAR: Final = b"\x00"
SEALED: Final = b"\x01"

_LAYER = "forward"
_PURPOSE = b"gossip-agent forward 1 "
_NONCE = bytes(12)  # safe because each key is used once


def seal(message: bytes, key: bytes | None, salt: bytes, *, answers: bytes = b"") -> bytes:
    """Put a message into an envelope.

    Args:
        message: the plaintext.
        key: a gossip key; None leaves the message in the clear.
        salt: 16 random bytes, never reused.
        answers: the salt of the request being answered; empty for a request.
    """
    if key is None:
        return CLEAR + message
    return SEALED + salt + _cipher(key, salt, answers).encrypt(_NONCE, message, None)


def is_sealed(data: bytes) -> bool:
    """Whether an envelope claims to be sealed."""
    return data[:1] == SEALED


def open_clear(data: bytes) -> bytes:
    """Return the message of an unsealed envelope.

    Raises:
        WireError: it is not in the clear.
    """
    if data[:1] != CLEAR:
        raise WireError("the envelope is not in the clear", layer=_LAYER)
    return data[1:]


def open_sealed(data: bytes, keys: Iterable[bytes], *, answers: bytes = b"") -> tuple[bytes, bytes]:
    """Return the message of a sealed envelope, and the key that opened it.

    Raises:
        WireError: it is not sealed, or none of the keys opens it.
    """
    if not is_sealed(data) or len(data) < OVERHEAD:
        raise WireError("the envelope is not sealed", layer=_LAYER)
    salt, sealed = salt_of(data), memoryview(data)[1 + SALT_SIZE :]
    for key in keys:
        try:
            return _cipher(key, salt, answers).decrypt(_NONCE, sealed, None), key
        except InvalidTag:
            continue
    raise WireError("no key opens the envelope", layer=_LAYER)


def salt_of(data: bytes) -> bytes:
    """Return the salt of a sealed envelope, which identifies it uniquely."""
    return data[1 : 1 + SALT_SIZE]


def _cipher(key: bytes, salt: bytes, answers: bytes) -> AESGCM:
    info = _PURPOSE + (b"answer" + answers if answers else b"request")
    return AESGCM(HKDF(SHA256(), 32, salt, info).derive(key))
