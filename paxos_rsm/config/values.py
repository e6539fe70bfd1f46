"""Converts the value of a setting from any source to the type of its field, and checks it."""

from pathlib import Path
from typing import Any

from paxos_rsm.config.checks import OneOf, check_initial_cluster, check_retention
from paxos_rsm.config.definitions import Option
from paxos_rsm.errors import ConfigError
from paxos_rsm.util.text_files import listed, unquoted
from paxos_rsm.util.units import UNITS, parse_switch, parse_whole, refuse_months

KINDS = {bool: "neither on nor off", int: "not a whole number", str: "not a text"}
"""What is wrong with a value of another type."""

ETCD_WORDS = {
    "log_level": {"warn": "warning", "dpanic": "error", "panic": "error", "fatal": "error"},
    "log_format": {"console": "text"},
}
"""Values that only etcd has, by field, with ours."""

SMALL = {"ms": (1_000, "s"), "bytes": (64 * 1024, "MiB")}
"""By unit: the limit below which a bare number may be a mistake, and the unit that was probably meant."""


def is_unset(value: Any) -> bool:
    """Whether a value means that the setting is not given."""
    return value is None or value == () or (isinstance(value, str) and not unquoted(value).strip())


def checked(option: Option, value: Any, source: str) -> Any:
    """Converts and checks a value. Raises ConfigError, whose message starts with ``source``."""
    try:
        converted = _converted(option, value)
        option.check(converted)
    except (ConfigError, ValueError) as error:
        raise ConfigError(f"{source}: {error}") from None
    return converted


def unit_warnings(option: Option, value: Any, source: str) -> list[str]:
    """Returns a warning for a valid bare number that is small, and less than a tenth of the default."""
    text, (limit, meant) = unquoted(str(value)).strip(), SMALL.get(option.unit, (0, ""))
    if option.default or option.unit == "ms":  # a default size of 0 stands for a large one
        limit = limit and min(limit, option.default // 10)
    if not (limit and text.isdecimal() and 0 < int(text) < limit):
        return []
    return [f"{source}: {text} means only {text} {UNITS[option.unit]}. Add a unit, as in {text}{meant}"]


def _converted(option: Option, value: Any) -> Any:
    """Converts a value from any source. Raises ValueError."""
    is_list = option.kind is tuple or option.check is check_initial_cluster
    if is_list and isinstance(value, list | tuple) and all(isinstance(each, str) for each in value):
        parts = [each.strip() for each in value if each.strip()]
        return tuple(parts) if option.kind is tuple else ",".join(parts)
    # TOML has numbers and switches, too. A float cannot stand for a text, because 1.10 would become 1.1.
    other_types = {bool: int, int: int | float, str: int}.get(option.kind, str)
    is_switch = option.kind is bool or option.unit == "switch"
    if not isinstance(value, str | Path | other_types) or (isinstance(value, bool) and not is_switch):
        raise ValueError(
            f"{value!r} is {'neither a text nor a list of texts' if is_list else KINDS[option.kind]}"
        )
    text = unquoted(str(value)).strip()
    if option.kind is tuple:
        return tuple(dict.fromkeys(listed(text)) if option.field.endswith("_urls") else listed(text))
    if option.kind is bool:
        return bool(parse_switch(text))
    if option.kind is int:
        return parse_whole(text, option.unit)
    if option.check is check_retention:
        refuse_months(text)
    if isinstance(option.check, OneOf) or option.check is check_retention:
        text = text.lower()
    return ETCD_WORDS.get(option.field, {}).get(text, text)
