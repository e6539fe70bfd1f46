"""JSON Web Tokens for users, as with etcd's ``--auth-token jwt,...``.

A signed token has the user's name, its end, and the revision of the access control at which the user logged in. Any
server with the key can check it, so these tokens do not go through the log. Tokens of etcd and of other issuers with
the same key are valid, too. With only a public key, a server checks tokens and issues none.
"""

import time
from collections.abc import Callable, Mapping
from dataclasses import field
from types import ModuleType
from typing import Any, NamedTuple

from paxos_rsm.config.checks import auth_token_options
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.util.os.special_files import open_input
from paxos_rsm.util.structs import mutable
from paxos_rsm.util.units import parse_duration_ms

DEFAULT_TTL = "5m"

REMEMBERED_MAX = 16_384
"""Maximum number of tokens whose signature is not checked again."""

TOKEN_CHARS_MAX = 8192


class SignedUser(NamedTuple):
    name: str
    revision: int
    ends_at: float
    """Seconds since 1970."""


@mutable
class SignedTokens:
    """Issues and verifies tokens with one key pair, and caches the verified ones."""

    _method: str
    _public_key: Any
    _private_key: Any
    _ttl_s: float
    _clock: Callable[[], float] = time.time
    _jwt: Any = field(default_factory=lambda: _jwt())
    _remembered: dict[str, SignedUser] = field(default_factory=dict)

    def issue(self, user: str, revision: int) -> str:
        """Returns a new token. Raises StatusError if this server has no private key."""
        if self._private_key is None:
            raise StatusError(StatusCode.UNKNOWN, "auth: token signing attempted with verify-only key")
        claims = {"username": user, "revision": revision, "exp": int(self._clock() + self._ttl_s)}
        token: str = self._jwt.encode(claims, self._private_key, self._method)
        return token

    def user(self, token: str) -> SignedUser | None:
        """Returns the content of a token, or None if it is not valid."""
        user = self._remembered.get(token)
        if user is None:
            user = self._verified(token)
            if user is None:
                return None
            if len(self._remembered) >= REMEMBERED_MAX:
                self._remembered.clear()
            self._remembered[token] = user
        return user if user.ends_at > self._clock() else None

    def _verified(self, token: str) -> SignedUser | None:
        """Returns the content of a token if its signature and claims are valid. Does not check the expiry."""
        if len(token) > TOKEN_CHARS_MAX:
            return None
        # The expiry is checked at each use. The other claims are ignored, as in etcd.
        skipped = dict.fromkeys(("verify_exp", "verify_iat", "verify_aud", "verify_sub", "verify_jti"), False)
        try:
            claims = self._jwt.decode(token, self._public_key, algorithms=[self._method], options=skipped)
        except (self._jwt.PyJWTError, ValueError, TypeError):
            return None
        name, revision, ends_at = (claims.get(claim) for claim in ("username", "revision", "exp"))
        if not isinstance(name, str) or not name:
            return None
        if type(revision) not in (int, float) or type(ends_at) not in (int, float):
            return None
        return SignedUser(name, int(revision), ends_at) if 0 < revision < 2**63 else None


def signed_tokens(setting: str) -> SignedTokens | None:
    """Reads the keys that ``--auth-token`` names. Returns None for simple tokens. Raises ConfigError."""
    kind, options = auth_token_options(setting)
    if kind != "jwt":
        return None
    method = options["sign-method"]
    private, public = _read(options, "priv-key"), _read(options, "pub-key")
    ttl_s = float(parse_duration_ms(options.get("ttl", DEFAULT_TTL), "s") / 1000)
    if method.startswith("HS"):
        if not private:
            raise ConfigError(f"--auth-token: {method} needs priv-key=FILE, a file with the common secret")
        return SignedTokens(method, private, private, ttl_s)
    if not private and not public:
        raise ConfigError(f"--auth-token: {method} needs priv-key=FILE, or pub-key=FILE to check tokens only")
    private_key, public_key = _parsed(method, private, public)
    tokens = SignedTokens(method, public_key, private_key, ttl_s)
    if private_key is not None and tokens.user(tokens.issue("trial", 1)) is None:
        raise ConfigError("--auth-token: pub-key is not the public key of priv-key")
    return tokens


def _read(options: Mapping[str, str], name: str) -> bytes:
    """Returns the content of the key file in an option, or ``b""`` if it is not set. Raises ConfigError."""
    file = options.get(name)
    if not file:
        return b""
    try:
        with open_input(file) as key:
            data = key.read()
    except OSError as error:
        raise ConfigError(f"--auth-token: cannot read {name}={file}: {error.strerror}") from None
    if not data:
        raise ConfigError(f"--auth-token: {name}={file} is empty")
    return data


def _parsed(method: str, private: bytes, public: bytes) -> tuple[Any, Any]:
    """Returns the private key, if any, and the public key from PEM. Raises ConfigError unless they suit the method."""
    from cryptography import x509
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives import serialization

    algorithm = _jwt().get_algorithm_by_name(method)
    name = "priv-key"
    try:
        private_key = serialization.load_pem_private_key(private, None) if private else None
        if private_key is not None:
            algorithm.prepare_key(private_key)
            algorithm.sign(b"", private_key)
        name = "pub-key"
        public_key: Any = None
        if b"-----BEGIN CERTIFICATE-----" in public:
            public_key = x509.load_pem_x509_certificate(public).public_key()
        elif public:
            public_key = serialization.load_pem_public_key(public)
        if public_key is None and private_key is not None:
            public_key = private_key.public_key()
        algorithm.prepare_key(public_key)
        algorithm.verify(b"", public_key, b"")
    except (ValueError, TypeError, AttributeError, UnsupportedAlgorithm, _jwt().PyJWTError):
        # The cause is left out, because it may quote the file.
        raise ConfigError(f"--auth-token: {name} has no PEM key without a password for {method}") from None
    return private_key, public_key


def _jwt() -> ModuleType:
    try:
        import cryptography  # noqa: F401 - PyJWT can be installed without it, and then knows no RSA and no ECDSA
        import jwt
    except ImportError:
        raise ConfigError(
            "--auth-token jwt needs an extra package; install it: pip install 'paxos_rsm[auth]'"
        ) from None
    return jwt
