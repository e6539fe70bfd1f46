"""Reads the sources of settings: flags, variables, and files with TOML, variables or etcd's YAML.

It finds the setting that each name stands for. `paxos_rsm.config` merges the values and checks them.
"""

import os
import re
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import field
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple

from paxos_rsm.config.definitions import ENVIRONMENT_PREFIX, OPTIONS, Option
from paxos_rsm.config.etcd_flags import (
    ETCD_FLAGS,
    NANOSECONDS_IN_YAML,
    YAML_KEYS,
    ZERO_IS_DEFAULT,
    EtcdFlag,
)
from paxos_rsm.config.values import is_unset
from paxos_rsm.config.variables import BY_SUFFIX, parse_variables, shell_syntax_warnings
from paxos_rsm.errors import ConfigError
from paxos_rsm.util.os import system
from paxos_rsm.util.os.home import with_home
from paxos_rsm.util.spelling import nearest
from paxos_rsm.util.structs import mutable
from paxos_rsm.util.text_files import LOOK_ALIKE, NotPlainText, described, listed, read_text, unquoted

CONFIG_FILE_VARIABLE = "PAXOS_RSM_CONFIG_FILE"
ETCD_FILE_VARIABLE = "ETCD_CONFIG_FILE"
FILE_PREFIX = ENVIRONMENT_PREFIX.lower().replace("_", "-")
"""Before a key in a file that has the name of the variable."""

SERVICE_VARIABLES = {"PAXOS_RSM_DATA_DIR": f"/var/lib/{system.UNIT}"}
"""The variables that the unit for systemd sets before it reads ``system.SERVICE_SETTINGS``."""
DEBIAN_FLAGS_VARIABLE = "DAEMON_ARGS"
"""In /etc/default/etcd: flags that Debian's unit adds to the command."""
LIKENESS = 0.85
"""Least likeness of a misspelled variable. The clients and start scripts of etcd have many others with its prefix."""
YAML_NUMBER = re.compile(r"[0-9][0-9_]{0,30}(\.[0-9]{1,20})?([eE]\+?[0-9]{1,2})?")
"""A number as YAML may have it. Helm, for example, writes 8 GiB as 8.589934592e+09."""
YAML_SUFFIXES = (".yaml", ".yml", ".json")
VARIABLES_SUFFIXES = ("", ".env", ".conf", ".default")
"""As in Debian's /etc/default/etcd, Red Hat's etcd.conf, and the paxos-rsm.default that ``setup`` writes."""
LOOK_ALIKE_IN_SETTING = re.compile(rf"^(?![\ufeff \t]*[#;])[^#\n]*?({LOOK_ALIKE.pattern})", re.MULTILINE)
"""Outside a comment. It would become part of a value, or hide a setting."""

_BY_FIELD = {option.field: option for option in OPTIONS}
_BY_KEY = {option.flag: option for option in OPTIONS} | {o.field.replace("_", "-"): o for o in OPTIONS}
_BY_ETCD_VARIABLE = {flag.variable: flag for flag in ETCD_FLAGS.values()}
ETCD_VARIABLES = frozenset([*_BY_ETCD_VARIABLE, ETCD_FILE_VARIABLE])
"""The variables of etcd's server. Others with its prefix belong to clients, or to services in Kubernetes."""
SERVER_VARIABLES = ETCD_VARIABLES | {CONFIG_FILE_VARIABLE, *(option.env for option in OPTIONS)}


class RawValue(NamedTuple):
    """The value of a setting as its source has it, before conversion and checks."""

    setting: Option | EtcdFlag
    """Our setting, or a flag of etcd that stands for none."""
    value: Any
    source: str
    """The name of the setting and where it was set, for messages."""
    is_etcds: bool = False
    """Whether it is written for etcd. If such a value loses against another one, a warning says so."""


@mutable
class Sources:
    """The raw values from all sources of a server's settings."""

    values: list[RawValue] = field(default_factory=list)
    """All values except those of etcd's variables. The first value of a setting wins."""
    etcd_variables: dict[str, tuple[str, str]] = field(default_factory=dict)
    """Value and source of each variable of etcd that is set."""
    warnings: list[str] = field(default_factory=list)
    empty_files: list[Path] = field(default_factory=list)
    """The configuration files that have no setting."""

    def from_etcd_variables(self) -> list[RawValue]:
        """Returns the values of etcd's variables, after those of the file that they name. Raises ConfigError."""
        variables, from_file = (
            dict(self.etcd_variables),
            Sources(warnings=self.warnings, empty_files=self.empty_files),
        )
        if file := variables.pop(ETCD_FILE_VARIABLE, None):
            path, source = file
            try:
                from_file._read_yaml(with_home(unquoted(path)))  # etcd reads nothing else, under any name
            except ConfigError as error:
                raise ConfigError(f"{source}: {error}") from None
        values = [_etcd_value(_BY_ETCD_VARIABLE[name], *each) for name, each in variables.items()]
        return [*from_file.values, *_without_unstarted(values)]

    def read_flags(self, flags: Mapping[str, Any]) -> None:
        for name, value in sorted(flags.items(), key=lambda each: each[0] not in _BY_FIELD):  # ours first
            if name in _BY_FIELD:
                raw = RawValue(_BY_FIELD[name], value, f"--{_BY_FIELD[name].flag}")
            elif name.startswith("--") and name[2:] in ETCD_FLAGS:
                raw = _etcd_value(ETCD_FLAGS[name[2:]], value, name)
            else:
                raise ConfigError(f"there is no setting {name!r}")
            if not is_unset(raw.value):
                self.values.append(raw)

    def read_variables(self, variables: Mapping[str, str], where: str = "") -> None:
        """Reads our variables and etcd's. ``where`` names their file in messages, if they come from one."""
        for name in sorted(SERVER_VARIABLES.intersection(variables)):
            self.warnings += shell_syntax_warnings(variables[name], f"environment variable {name}{where}")
        for option in OPTIONS:
            if not is_unset(value := variables.get(option.env)):
                self.values.append(RawValue(option, value, f"environment variable {option.env}{where}"))
        for name in sorted(ETCD_VARIABLES.intersection(variables)):
            if not is_unset(variables[name]):
                self.etcd_variables.setdefault(name, (variables[name], f"environment variable {name}{where}"))

    def read_file(self, file: Path) -> None:
        """Reads a file of variables, TOML or YAML, as its suffix says."""
        if os.path.realpath(file) == os.path.realpath(system.SERVICE_SETTINGS):
            self._read_variables_file(file, SERVICE_VARIABLES | variables_in(file))
        elif file.suffix.lower() in VARIABLES_SUFFIXES:
            self._read_variables_file(file, variables_in(file))
        else:
            self._read_table_file(file)

    def _read_variables_file(self, file: Path, variables: Mapping[str, str]) -> None:
        """Reads the variables of a file, and the configuration file that they may name."""
        for name in variables:
            if name not in SERVER_VARIABLES:
                self.warnings += _check_other_variable(name, file)
        self.read_variables(variables, f" in {file}")
        if all(is_unset(variables.get(name)) for name in SERVER_VARIABLES):
            self.empty_files.append(file)
        if named := variables.get(CONFIG_FILE_VARIABLE):
            self._read_table_file(with_home(named))
        if variables.get(DEBIAN_FLAGS_VARIABLE):
            self.warnings.append(
                f"{DEBIAN_FLAGS_VARIABLE} in {file} counts only if a unit puts these flags on the command line"
            )

    def _read_table_file(self, file: Path) -> None:
        suffix = file.suffix.lower()
        if suffix == ".toml":
            self._add_from(file, list(_from_toml(file, _read_text(file))))
        elif suffix in YAML_SUFFIXES:
            self._read_yaml(file)
        elif suffix in VARIABLES_SUFFIXES:
            raise ConfigError(f"a file of variables cannot name another one, {file}. {BY_SUFFIX}")
        else:
            raise ConfigError(
                f"the configuration file {file} has the unknown suffix {file.suffix}; rename it to end in .toml, "
                "in .yaml for etcd's YAML, or in .env for environment variables"
            )

    def _read_yaml(self, file: Path) -> None:
        self._add_from(file, _without_unstarted(list(self._from_yaml(file, _read_text(file)))))

    def _add_from(self, file: Path, values: list[RawValue]) -> None:
        self.values += values
        if not values:
            self.empty_files.append(file)

    def _from_yaml(self, file: Path, text: str) -> Iterator[RawValue]:
        """Yields the values of etcd's file. Like etcd, it accepts unknown keys."""
        for key, name, value in _flattened(file, _parse_yaml(file, text)):
            source = f"{key!r} in {file}"
            if name in ETCD_FLAGS:
                raw = _etcd_value(ETCD_FLAGS[name], _yaml_value(ETCD_FLAGS[name], value), source)
            elif name in _BY_KEY:
                raw = RawValue(_BY_KEY[name], value, source)
            else:
                hint = f"; did you mean {suggestion!r}?" if (suggestion := nearest(name, ETCD_FLAGS)) else ""
                self.warnings.append(f"{source} has no effect: there is no such setting{hint}")
                continue
            if not is_unset(raw.value):
                yield raw


def read_sources(flags: Mapping[str, Any], environ: Mapping[str, str], file: Path | None) -> Sources:
    """Reads the arguments of :func:`paxos_rsm.config.load_config`. Raises ConfigError."""
    sources = Sources()
    sources.read_flags(flags)
    sources.read_variables(environ)
    if file is None and (named := unquoted(environ.get(CONFIG_FILE_VARIABLE, ""))):
        file = Path(named)
    if file is not None:
        sources.read_file(with_home(file))
    return sources


def variables_in(file: Path) -> dict[str, str]:
    """Reads lines such as ``NAME=value``. Raises ConfigError."""
    return parse_variables(file, _read_text(file))


def _check_other_variable(name: str, file: Path) -> list[str]:
    """Returns a warning for a misspelled variable, and raises ConfigError for a key of TOML or of a systemd unit.

    Other variables are for the user's code or for etcd's tools.
    """
    is_key = _key_of(name) in _BY_KEY or _key_of(name) in ETCD_FLAGS
    is_unit_line = name == "Environment"
    if not name.isupper() and (is_key or is_unit_line or name.upper() in SERVER_VARIABLES):
        raise ConfigError(f"{file}: {name!r} is not a variable such as PAXOS_RSM_DATA_DIR. {BY_SUFFIX}")
    warning = f"{name} in {file} has no effect: a server has no such variable"
    if suggestion := nearest(name.upper(), SERVER_VARIABLES, LIKENESS):
        return [f"{warning}; did you mean {suggestion}?"]
    return [warning] if name.startswith(ENVIRONMENT_PREFIX) else []


def _read_text(file: Path) -> str:
    try:
        text = read_text(file)
    except OSError as error:
        raise ConfigError(f"cannot read the configuration file {file}: {error.strerror}") from None
    except NotPlainText as error:
        raise ConfigError(f"cannot read the configuration file {file}: {error}") from None
    if found := LOOK_ALIKE_IN_SETTING.search(text):
        line = text.count("\n", 0, found.start()) + 1
        raise ConfigError(f"line {line} of {file} has {described(found[1])}; replace it with a plain one")
    return text


# ---- TOML --------------------------------------------------------------------------------------------------


def _key_of(name: str) -> str:
    """Returns the usual spelling of a key."""
    return name.lower().replace("_", "-").removeprefix(FILE_PREFIX).lstrip("-")


def _from_toml(file: Path, text: str) -> Iterator[RawValue]:
    try:
        table = tomllib.loads(text)
    except (ValueError, RecursionError) as error:  # bad TOML, a number with thousands of digits
        raise ConfigError(f'{file} is not a TOML file: {error}. Write settings as name = "n1"') from None
    seen: set[Option | EtcdFlag] = set()
    for key, value in table.items():
        name = _key_of(key)
        source = f"{key!r} in {file}"
        if name in _BY_KEY:
            raw = RawValue(_BY_KEY[name], value, source)
        elif name in ETCD_FLAGS:
            raw = _etcd_value(ETCD_FLAGS[name], value, source)
        else:
            suggestion = nearest(name, _BY_KEY)
            hint = f"did you mean {suggestion!r}?" if suggestion else "`paxos-rsm server --help` lists them"
            if isinstance(value, dict):
                hint = f"write the settings without the table [{key}]"
            raise ConfigError(f"{file}: there is no setting {key!r}; {hint}")
        if raw.setting in seen:
            raise ConfigError(f"{file}: {key!r} is set twice, under two spellings of its name")
        if not is_unset(raw.value):
            seen.add(raw.setting)
            yield raw


# ---- values for etcd ---------------------------------------------------------------------------------------


def _etcd_value(flag: EtcdFlag, value: Any, source: str) -> RawValue:
    """Returns the raw value of an etcd flag. As in etcd, 0 means the default for some settings."""
    if flag.option is not None and flag.option.field in ZERO_IS_DEFAULT and str(value) in ("0", "0s"):
        value = flag.option.default
    return RawValue(flag.option or flag, value, source, is_etcds=True)


def _without_unstarted(values: list[RawValue]) -> list[RawValue]:
    """Drops the members without a name that ``etcdctl member add`` prints if they have not started yet."""
    state, cluster = _BY_FIELD["initial_cluster_state"], _BY_FIELD["initial_cluster"]
    if not any(each.setting is state and unquoted(str(each.value)) == "existing" for each in values):
        return values
    return [
        each._replace(value=[part for part in listed(each.value) if not part.startswith("=")])
        if each.setting is cluster and isinstance(each.value, str)
        else each
        for each in values
    ]


def _parse_yaml(file: Path, text: str) -> Any:
    """Parses YAML, and keeps every value as it is written. YAML itself reads 010 as 8, and ``no`` as false."""
    import yaml  # most starts do not need it

    class TextLoader(yaml.SafeLoader):  # type: ignore[misc]  # PyYAML ships without types
        pass

    for tag in ("bool", "int", "float", "timestamp"):
        TextLoader.add_constructor(f"tag:yaml.org,2002:{tag}", TextLoader.construct_scalar)
    try:
        return yaml.load(text, TextLoader) or {}
    except (yaml.YAMLError, ValueError, RecursionError) as error:
        raise ConfigError(f"{file} is not a YAML file: {' '.join(str(error).split())}") from None


def _flattened(file: Path, table: Any) -> Iterator[tuple[str, str, Any]]:
    """Yields each key that has a value, also in sections, with the name of its flag and the value."""
    for key, value in _items(table, str(file)):
        if key not in YAML_KEYS:
            yield key, key.replace("catch-up", "catchup"), value
            continue
        for inner, inner_value in _items(value, f"{key!r} in {file}"):
            yield f"{key}.{inner}", YAML_KEYS[key].get(inner, f"{key}.{inner}"), inner_value


def _items(table: Any, source: str) -> list[tuple[str, Any]]:
    if not isinstance(table, dict):
        raise ConfigError(f"{source} has no settings; write lines such as `cert-file: server.crt`")
    return [(str(key).lower(), value) for key, value in table.items() if value]


def _yaml_value(flag: EtcdFlag, value: Any) -> Any:
    """Converts a whole number to the unit of its setting, rounding nanoseconds up to ms. Other values are kept."""
    is_number = isinstance(value, str) and YAML_NUMBER.fullmatch(value)
    if flag.option is None or flag.option.kind is not int or not is_number:
        return value
    number = Decimal(value.replace("_", ""))
    if number != int(number):
        return value
    return -(-int(number) // 1_000_000) if flag.option.field in NANOSECONDS_IN_YAML else int(number)
