"""Loads the settings of a server. Later sources win::

    defaults  <  file (--config-file)  <  environment (PAXOS_RSM_*)  <  flags

``paxos_rsm.settings`` defines the settings. Programs import them from here.
"""

import os
import re
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from paxos_rsm import system
from paxos_rsm.errors import ConfigError
from paxos_rsm.settings import (
    ENVIRONMENT_PREFIX,
    FRAME_OVERHEAD_BYTES,
    OPTIONS,
    OneOf,
    Option,
    Port,
    ServerConfig,
    Tuning,
    auth_token_options,
    check_initial_cluster,
    check_retention,
    member_id_of,
    parse_initial_cluster,
    ports_of,
    url_address,
)
from paxos_rsm.spelling import nearest
from paxos_rsm.text_files import listed, open_text, unquoted
from paxos_rsm.units import parse_switch, parse_whole

__all__ = [
    "ENVIRONMENT_PREFIX",
    "FRAME_OVERHEAD_BYTES",
    "OPTIONS",
    "Option",
    "Port",
    "ServerConfig",
    "Tuning",
    "auth_token_options",
    "load_config",
    "member_id_of",
    "parse_initial_cluster",
    "ports_of",
    "url_address",
]

CONFIG_FILE_VARIABLE = "PAXOS_RSM_CONFIG_FILE"
FILE_PREFIX = ENVIRONMENT_PREFIX.lower().replace("_", "-")
"""Before a key in a file that has the name of the variable."""

SERVICE_VARIABLES = {"PAXOS_RSM_DATA_DIR": "/var/lib/paxos-rsm"}
"""The variables that the unit for systemd sets before it reads ``system.SERVICE_SETTINGS``."""
ASSIGNMENT = re.compile(r"^[ \t]*(?:export[ \t]+)?([A-Z_][A-Z0-9_]*)[ \t]*=(.*)$", re.MULTILINE)

KINDS = {bool: "neither on nor off", int: "not a whole number", str: "not a text"}
"""What is wrong with a value of another type."""

_BY_FIELD = {option.field: option for option in OPTIONS}
_BY_KEY = {option.flag: option for option in OPTIONS} | {o.field.replace("_", "-"): o for o in OPTIONS}


def load_config(
    flags: Mapping[str, Any] | None = None,
    environ: Mapping[str, str] | None = None,
    file: Path | None = None,
) -> ServerConfig:
    """Loads the configuration of a server from all sources and validates it.

    ``flags`` has the names of fields as keys. None, () and an empty text mean that a setting is not given. ``environ``
    is ``os.environ`` by default. ``file`` has TOML or variables, and PAXOS_RSM_CONFIG_FILE may name it too. Raises
    ConfigError, which names the source of an invalid value.
    """
    if environ is None:
        environ = os.environ
    if file is None and (named := unquoted(environ.get(CONFIG_FILE_VARIABLE, ""))):
        file = Path(named)
    values: dict[str, Any] = {} if file is None else _from_file(file.expanduser())
    values |= _from_variables(environ, "")
    for name, value in (flags or {}).items():
        if name not in _BY_FIELD:
            raise ConfigError(f"there is no setting {name!r}")
        if not _is_unset(value):
            option = _BY_FIELD[name]
            values[name] = _checked(option, value, f"--{option.flag}")
    tuned = {name: values.pop(name) for name in list(values) if _BY_FIELD[name].tuning}
    config = ServerConfig(**values, tuning=Tuning(**tuned))
    config.validate()
    return config


def _from_variables(variables: Mapping[str, str], where: str) -> dict[str, Any]:
    return {
        option.field: _checked(option, given, f"environment variable {option.env}{where}")
        for option in OPTIONS
        if not _is_unset(given := variables.get(option.env, ""))
    }


def variables_in(file: Path) -> dict[str, str]:
    """Reads lines such as ``NAME=value``. Like systemd, it ignores other lines. Raises ConfigError."""
    return {name: unquoted(value) for name, value in ASSIGNMENT.findall(_text_of(file).replace("\\\n", ""))}


def _text_of(file: Path) -> str:
    try:
        with open_text(file) as text:
            return text.read()
    except OSError as error:
        raise ConfigError(f"cannot read the configuration file {file}: {error.strerror}") from None
    except UnicodeDecodeError as error:
        raise ConfigError(f"{file} is not a TOML file, which is in UTF-8: {error}") from None


def _from_file(file: Path) -> dict[str, Any]:
    variables = variables_in(file)
    has_variables = any(name.startswith(ENVIRONMENT_PREFIX) for name in variables)
    if os.path.realpath(file) == os.path.realpath(system.SERVICE_SETTINGS) and (
        has_variables or not _has_toml(file)
    ):
        variables = SERVICE_VARIABLES | variables
    elif not has_variables or _has_toml(file):
        return _from_toml(file)
    named = variables.get(CONFIG_FILE_VARIABLE)
    return (_from_toml(Path(named).expanduser()) if named else {}) | _from_variables(variables, f" in {file}")


def _has_toml(file: Path) -> bool:
    try:
        return bool(tomllib.loads(_text_of(file)))
    except (ValueError, RecursionError):
        return False


def _from_toml(file: Path) -> dict[str, Any]:
    try:
        table = tomllib.loads(_text_of(file))
    except (ValueError, RecursionError) as error:  # bad TOML, a number with thousands of digits
        raise ConfigError(f'{file} is not a TOML file: {error}. Write settings as name = "n1"') from None
    values: dict[str, Any] = {}
    for key, value in table.items():
        name = key.lower().replace("_", "-").removeprefix(FILE_PREFIX).lstrip("-")
        option = _BY_KEY.get(name)
        if option is None:
            right = nearest(name, _BY_KEY)
            hint = f"did you mean {right!r}?" if right else "`paxos-rsm server --help` lists them"
            if isinstance(value, dict):
                hint = f"write the settings without the table [{key}]"
            raise ConfigError(f"{file}: there is no setting {key!r}; {hint}")
        if option.field in values:
            raise ConfigError(f"{file}: {key!r} is set twice, under two spellings of its name")
        if not _is_unset(value):
            values[option.field] = _checked(option, value, f"{key!r} in {file}")
    return values


def _is_unset(value: Any) -> bool:
    return value is None or value == () or (isinstance(value, str) and not unquoted(value).strip())


def _checked(option: Option, value: Any, source: str) -> Any:
    """Converts and checks a value. Raises ConfigError, whose message starts with ``source``."""
    try:
        converted = _converted(option, value)
        option.check(converted)
    except (ConfigError, ValueError) as error:
        raise ConfigError(f"{source}: {error}") from None
    return converted


def _converted(option: Option, value: Any) -> Any:
    """Converts a value from any source. Raises ValueError."""
    is_list = option.kind is tuple or option.check is check_initial_cluster
    if is_list and isinstance(value, list | tuple) and all(isinstance(each, str) for each in value):
        parts = [each.strip() for each in value if each.strip()]
        return tuple(parts) if option.kind is tuple else ",".join(parts)
    # TOML has numbers and switches, too. It writes the number 1.10 as 1.1, so that is no text.
    allowed = {bool: int, int: int | float, str: int}.get(option.kind, str)
    is_switch = option.kind is bool or option.unit == "switch"
    if not isinstance(value, str | Path | allowed) or (isinstance(value, bool) and not is_switch):
        raise ValueError(
            f"{value!r} is {'neither a text nor a list of texts' if is_list else KINDS[option.kind]}"
        )
    text = unquoted(str(value)).strip()
    if option.kind is tuple:
        return tuple(listed(text))
    if option.kind is bool:
        return bool(parse_switch(text))
    if option.kind is int:
        return parse_whole(text, option.unit)
    if isinstance(option.check, OneOf) or option.check is check_retention:
        text = text.lower()
    return "warning" if option.field == "log_level" and text == "warn" else text
