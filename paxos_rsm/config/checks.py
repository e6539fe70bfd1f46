"""Checks and parses the values of single settings: names, URLs, lists of members, options of tokens."""

import re
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, NamedTuple

from paxos_rsm.errors import ConfigError
from paxos_rsm.net.addresses import is_secure, parse_address, socket_path
from paxos_rsm.util.text_files import listed
from paxos_rsm.util.units import parse_duration_ms

TOKEN_OPTIONS = ("sign-method", "pub-key", "priv-key", "ttl")
SIGN_METHODS = tuple(family + bits for family in ("RS", "PS", "ES", "HS") for bits in ("256", "384", "512"))

UNSPECIFIED_HOSTS = frozenset({"0.0.0.0", "::", ""})  # valid for listening only
NAME = r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}"
MACHINE = r"[A-Za-z_]\w*(\.[A-Za-z_]\w*)*:[A-Za-z_]\w*"
HOST = r"\*|[\w.-]+|\[?[0-9A-Fa-f:.]+\]?"
ORIGIN = r"\*|https?://([a-z0-9._-]+|\[[0-9a-f:.]+\])(:\d{1,5})?"  # as browsers write it
RETENTION = r"(?a:\d{1,18}|(?=.{1,18}\Z)(\d+(ms|s|m|h))+)"  # server/etcd/autocompaction.py reads it

Check = Callable[[Any], object]
"""Raises ConfigError or ValueError if the value is invalid. The message continues a sentence that starts with the
setting's name."""


def texts(is_valid: Callable[[str], object], complaint: str) -> Check:
    """Returns a check of a text, or of each text in a tuple. ``complaint`` says what is wrong with an invalid one."""

    def check(value: str | tuple[str, ...]) -> None:
        for text in (value,) if isinstance(value, str) else value:
            if not is_valid(text):
                raise ConfigError(f"{text!r} {complaint}")

    return check


check_text = texts(str.isprintable, "has characters that cannot be printed")
check_name = texts(
    partial(re.fullmatch, NAME),
    "cannot be a name; it has 1 to 63 letters, digits, '.', '_' or '-', and begins with a letter or a digit",
)
check_hosts = texts(
    partial(re.fullmatch, HOST), "is not a host; write a name or an IP address, without a port"
)
check_origins = texts(
    partial(re.fullmatch, ORIGIN),
    "is not the origin of web pages; write https://host or http://host:port, or * for all",
)
check_machine = texts(
    partial(re.fullmatch, MACHINE), "does not name a state machine; write package.module:Class"
)
check_retention = texts(
    partial(re.fullmatch, f"{RETENTION}|"),
    "is neither a number (hours, or revisions) nor a time such as 10m or 1h30m",
)
check_tls_version = texts(partial(re.fullmatch, r"(TLS1\.[23])?"), "is not one of TLS1.2, TLS1.3")


def url_address(url: str) -> str:
    """Returns the address of a URL with http://, https://, unix: or unixs:. Raises ConfigError for other forms."""
    if "://" not in url and socket_path(url) is None:
        raise ConfigError(
            f"{url!r} has no http:// or https:// in front; a URL looks like http://127.0.0.1:2379"
        )
    try:
        return parse_address(url)
    except ValueError as error:
        raise ConfigError(str(error)) from None


def own_address(url: str) -> str:
    """Like :func:`url_address`, but allows port 0, for which the system chooses a port."""
    if match := re.fullmatch(r"(https?://.+):0/?", url):
        return url_address(f"{match[1]}:1").removesuffix("1") + "0"
    return url_address(url)


class Port(NamedTuple):
    address: str
    """``host:port`` or ``unix://path``."""
    url: str
    is_secure: bool
    is_mixed: bool
    """Whether it accepts connections with and without TLS."""


def ports_of(urls: Iterable[str]) -> list[Port]:
    """Returns a port for each address in ``urls``. Raises ConfigError."""
    by_address: dict[str, dict[bool, str]] = {}  # the URLs of each address, by whether they use TLS
    for url in urls:
        by_address.setdefault(own_address(url), {})[is_secure(url)] = url
    return [
        Port(address, urls.get(True) or urls[False], is_secure=True in urls, is_mixed=len(urls) > 1)
        for address, urls in by_address.items()
    ]


def parse_initial_cluster(text: str) -> dict[str, str]:
    """Parses ``n1=http://host:port,n2=...`` into peer URLs by name. Raises ConfigError if it is invalid.

    As in etcd, empty entries are skipped, because the loop of a template leaves a comma at the end.
    """
    parts = listed(text)
    if not parts:
        raise ConfigError(f"{text!r} names no member; write n1=http://host:2380,n2=http://host:2380")
    address_of = url_address if len(parts) > 1 else own_address  # only a single member may use port 0
    members: dict[str, str] = {}
    for part in parts:
        name, equals, url = part.partition("=")
        if not equals:
            raise ConfigError(f"{part!r} is not name=URL; write n1=http://host:2380,n2=http://host:2380")
        check_name(name)
        address_of(url)
        if name in members:
            raise ConfigError(f"member {name!r} is named twice; each has one name and one peer URL")
        members[name] = url.rstrip("/")
    addresses = [own_address(url) for url in members.values()]
    for address in addresses:
        if addresses.count(address) > 1:
            raise ConfigError(f"two members share the peer address {address}")
    return members


def check_urls(values: tuple[str, ...], address_of: Callable[[str], str] = url_address) -> None:
    """Refuses invalid and repeated URLs. An address may come with both http:// and https://."""
    addresses = [address_of(value) for value in values]
    if len(set(zip(addresses, map(is_secure, values), strict=True))) != len(values):
        raise ConfigError(f"{', '.join(addresses)} names an address twice")


check_peer_urls = partial(check_urls, address_of=own_address)
"""Test harnesses give a single server the peer port 0."""


def check_cipher_suites(values: tuple[str, ...]) -> None:
    for value in values:
        from paxos_rsm.net.tls.tls import openssl_suite  # few servers need it

        openssl_suite(value)


def check_initial_cluster(value: str) -> None:
    if value:
        parse_initial_cluster(value)


def check_objects(values: tuple[str, ...]) -> None:
    names = set()
    for value in values:
        name, _, machine = value.partition("=")
        if not re.fullmatch(NAME, name.removesuffix("/")) or not re.fullmatch(MACHINE, machine):
            raise ConfigError(
                f"{value!r} does not name an object; write NAME=package.module:Class, or NAME/=... for many objects"
            )
        if name in names:
            raise ConfigError(f"two objects have the name {name!r}")
        names.add(name)


def auth_token_options(value: str) -> tuple[str, dict[str, str]]:
    """Parses ``simple`` or ``jwt,name=value,...`` into the kind of token and its options. Raises ConfigError."""
    kind, *parts = listed(value) or [""]
    options: dict[str, str] = {}
    for name, equals, text in (part.partition("=") for part in parts):
        if not equals or not text or name not in TOKEN_OPTIONS or name in options:
            raise ConfigError(
                f"{name!r} is not an option with one value; write "
                "jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m"
            )
        options[name] = text
    if kind not in ("simple", "jwt"):
        raise ConfigError(f"{kind!r} is not a known kind of token; write simple, or jwt with its options")
    if kind == "simple" and options:
        raise ConfigError("simple tokens have no options; --auth-token-ttl sets their time")
    if kind == "jwt" and options.get("sign-method") not in SIGN_METHODS:
        raise ConfigError(f"jwt needs sign-method= and one of {', '.join(SIGN_METHODS)}")
    try:
        if parse_duration_ms(options.get("ttl", "5m"), "s") < 1000:
            raise ConfigError("tokens with a ttl of less than a second cannot be used")
    except ValueError as error:
        raise ConfigError(str(error)) from None
    return kind, options


class OneOf:
    """A :data:`Check` that allows one of a few words, in lower case."""

    def __init__(self, *words: str) -> None:
        self.words = words

    def __call__(self, value: str) -> None:
        if value not in self.words:
            raise ConfigError(f"{value!r} is not one of {', '.join(self.words)}")
