"""The lines that a shared server and its workers exchange."""

import json
from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

from paxos_rsm.config.definitions import ServerConfig, Tuning

SOCKET_NAME = "workers"

Settings = dict[str, Any]


def settings_of(config: ServerConfig) -> Settings:
    """Returns a configuration as values of JSON. :func:`config_of` does the reverse."""
    settings: Settings = json.loads(json.dumps(asdict(config)))
    return settings


def config_of(settings: Settings) -> ServerConfig:
    values: Settings = {
        name: tuple(value) if isinstance(value, list) else value for name, value in settings.items()
    }
    return ServerConfig(**{**values, "tuning": Tuning(**settings["tuning"])})


def object_in(line: str | bytes) -> dict[str, Any]:
    """Returns the JSON object in a line, or an empty one for any other line."""
    try:
        value = json.loads(line)
    except (ValueError, RecursionError):
        return {}
    return value if isinstance(value, dict) else {}


def as_record(line: str) -> dict[str, Any]:
    """Returns the fields of a line of the log. Any other line becomes the message of an error."""
    fields = object_in(line)
    return fields if is_record(fields) else {"level": "error", "logger": "server", "msg": line}


def is_record(fields: Mapping[str, Any]) -> bool:
    return all(isinstance(fields.get(name), str) for name in ("level", "logger", "msg"))


def is_introduction(fields: Mapping[str, Any]) -> bool:
    match fields:
        case {"pid": int(), "since": int() | float(), "config": {"tuning": dict()}, "files": dict()}:
            return True
    return False
