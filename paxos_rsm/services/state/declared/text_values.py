"""The immutable values of libraries that are saved as their text: URLs, IP addresses, paths and time zones."""

import ipaddress
import re
import sys
from functools import cache
from pathlib import Path, PurePath
from typing import Annotated, Any
from zoneinfo import ZoneInfo

from paxos_rsm.services.state.declared.problems import Unsavable

_PYDANTIC_NETWORKS = "pydantic.networks"
_ANY_VERSION = "IPvAny"
"""Begins the names of pydantic's types that stand for a class of each IP version."""


def is_saved_as_text(cls: type) -> bool:
    """It is false for the user's subclasses, which may have more content."""
    if cls.__module__ == _PYDANTIC_NETWORKS:
        return cls.__name__.endswith(("Url", "Dsn"))
    package = cls.__module__.partition(".")[0]
    return cls is ZoneInfo or package in ("ipaddress", "pathlib")


def concrete_classes(cls: type) -> list[type]:
    """Returns the classes whose instances an annotation means, if its own class has none."""
    if cls is Path:
        return [type(Path())]
    if cls is PurePath:
        return [type(PurePath()), type(Path())]
    if cls.__module__ == _PYDANTIC_NETWORKS and cls.__name__.startswith(_ANY_VERSION):
        kind = cls.__name__.removeprefix(_ANY_VERSION)
        return [getattr(ipaddress, f"IPv4{kind}"), getattr(ipaddress, f"IPv6{kind}")]
    return []


def text_of(value: object) -> str:
    """Raises Unsavable."""
    if isinstance(value, ZoneInfo) and not value.key:
        raise Unsavable("is a time zone without a name. Create it with ZoneInfo(name)")
    if isinstance(value, ipaddress.IPv6Network):
        return _ipv6_text(value, value.network_address)
    if isinstance(value, ipaddress.IPv6Address):
        return _ipv6_text(value, value)
    return str(value)


def _ipv6_text(value: object, address: ipaddress.IPv6Address) -> str:
    """Before version 3.13, Python writes the IPv4 address inside an IPv6 one in hex."""
    if address.ipv4_mapped is None:
        return str(value)
    return re.sub(r"^[^%/]+", f"::ffff:{address.ipv4_mapped}", str(value))


def value_of(cls: Any, text: str) -> Any:
    """Raises what the class raises for a damaged text."""
    if cls.__module__ != _PYDANTIC_NETWORKS:
        return cls(text)
    scheme = text.partition(":")[0]
    return _url_parser(cls, scheme).validate_python(text)


@cache
def _url_parser(cls: Any, scheme: str) -> Any:
    """A field may have looser constraints than its class, whose constructor would then refuse or change the URL."""
    pydantic = sys.modules["pydantic"]
    constraints = pydantic.UrlConstraints(
        max_length=sys.maxsize, allowed_schemes=[scheme], host_required=False
    )
    return pydantic.TypeAdapter(Annotated[cls, constraints], config={"url_preserve_empty_path": True})
