"""Signed tokens: etcd's options, keys that do not fit, and tokens that are not valid."""

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from paxos_rsm.calls.callers.signed_tokens import SignedTokens, signed_tokens
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.builtin.codes import StatusError
from tests.support.certificates import Authority

SECRET = b"a secret of more than sixty-four bytes, which is what HS512 asks for: 0123456789"


@pytest.fixture(scope="module")
def keys(tmp_path_factory):
    """Two pairs of keys for ECDSA, one for RSA, and a secret."""
    folder = tmp_path_factory.mktemp("keys")
    pairs = {
        "ec": ec.generate_private_key(ec.SECP256R1()),
        "other": ec.generate_private_key(ec.SECP256R1()),
        "rsa": rsa.generate_private_key(65537, 2048),
    }
    for name, key in pairs.items():
        private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        (folder / f"{name}.key").write_bytes(private)
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        (folder / f"{name}.pub").write_bytes(public)
    (folder / "secret").write_bytes(SECRET)
    (folder / "empty").write_bytes(b"")
    return folder


def tokens_from(keys, options):
    """Returns the token signer for these options. ``<`` stands for the folder with the keys."""
    return signed_tokens(f"jwt,{options}".replace("<", f"{keys}/"))


@pytest.mark.slow
def test_a_token_names_its_user_and_revision(keys):
    for options in (
        "sign-method=ES256,priv-key=<ec.key,pub-key=<ec.pub",
        "sign-method=RS256,priv-key=<rsa.key",
        "sign-method=PS512,priv-key=<rsa.key,pub-key=<rsa.pub,ttl=1m30s",
        "sign-method=HS256,priv-key=<secret",
    ):
        tokens = tokens_from(keys, options)
        token = tokens.issue("ann", 7)
        for _ in range(2):
            assert tokens.user(token)[:2] == ("ann", 7), options
        head, body, signature = token.split(".")
        for wrong in (f"{head}.{body}.{signature[:-8]}AAAAAAAA", "nonsense", "é" * 10_000):
            assert tokens.user(wrong) is None, options
    assert signed_tokens("simple") is None


def test_a_certificate_has_the_public_key(keys):
    Authority(keys).server("app")
    tokens = tokens_from(keys, "sign-method=ES256,priv-key=<app.key,pub-key=<app.crt")
    assert tokens.user(tokens.issue("ann", 7))[:2] == ("ann", 7)


def test_a_public_key_checks_and_does_not_sign(keys):
    checking = tokens_from(keys, "sign-method=ES256,pub-key=<ec.pub")
    assert checking.user(tokens_from(keys, "sign-method=ES256,priv-key=<ec.key").issue("ann", 2)) is not None
    assert checking.user(tokens_from(keys, "sign-method=ES256,priv-key=<other.key").issue("ann", 2)) is None
    with pytest.raises(StatusError, match="verify-only key"):
        checking.issue("ann", 2)


def test_a_token_expires_after_its_ttl():
    now = 1000.0
    tokens = SignedTokens("HS256", SECRET, SECRET, 60.0, lambda: now)
    token = tokens.issue("ann", 2)
    now = 1059.0
    assert tokens.user(token) is not None
    now = 1060.0
    assert tokens.user(token) is None


def test_other_claims_are_not_valid():
    tokens = SignedTokens("HS256", SECRET, SECRET, 60.0)
    whole = {"username": "ann", "revision": 2.0, "exp": 2**40, "aud": "x", "sub": 1}
    assert tokens.user(jwt.encode(whole, SECRET, "HS256")) == ("ann", 2, 2**40)
    assert tokens.user(jwt.encode(whole, SECRET, "HS512")) is None
    assert tokens.user(jwt.encode(whole, "", "none")) is None
    for claims in (
        {"revision": 2, "exp": 2**40},
        {"username": "", "revision": 2, "exp": 2**40},
        {"username": "ann", "exp": 2**40},
        {"username": "ann", "revision": "2", "exp": 2**40},
        {"username": "ann", "revision": float("nan"), "exp": 2**40},
        {"username": "ann", "revision": 0, "exp": 2**40},
        {"username": "ann", "revision": 2},
        {"username": "ann", "revision": 2, "exp": True},
    ):
        assert tokens.user(jwt.encode(claims, SECRET, "HS256")) is None, claims


def test_unsuitable_keys_are_refused_at_the_start(keys):
    for options, why in (
        ("sign-method=HS256", "priv-key=FILE, a file with the common secret"),
        ("sign-method=ES256", "pub-key=FILE to check tokens only"),
        ("sign-method=ES256,priv-key=<none", "cannot read priv-key"),
        ("sign-method=ES256,priv-key=<empty", "is empty"),
        ("sign-method=ES256,priv-key=<secret", "priv-key has no PEM key"),
        ("sign-method=ES256,priv-key=<rsa.key", "priv-key has no PEM key"),
        ("sign-method=RS256,priv-key=<ec.key", "priv-key has no PEM key"),
        ("sign-method=RS256,pub-key=<ec.pub", "pub-key has no PEM key"),
        ("sign-method=ES256,priv-key=<ec.key,pub-key=<other.pub", "not the public key of priv-key"),
    ):
        with pytest.raises(ConfigError) as caught:
            tokens_from(keys, options)
        assert (why in str(caught.value), "a secret" in str(caught.value)) == (True, False), options


def test_the_tokens_of_a_large_fleet_are_verified_once(monkeypatch):
    verified = []

    def decode(token, *_, **__):
        verified.append(token)
        return {"username": "ann", "revision": 2, "exp": 1}

    monkeypatch.setattr(jwt, "decode", decode)
    tokens, fleet = SignedTokens("HS256", SECRET, SECRET, 60.0, lambda: 0.0), list(map(str, range(16_384)))
    assert all(map(tokens.user, fleet * 2))
    assert len(verified) == len(fleet)
