"""Loads the settings of a server. Later sources win::

    defaults  <  etcd's variables (ETCD_*)  <  file (--config-file)  <  environment (PAXOS_RSM_*)  <  flags

Read ``definitions`` first: each field there becomes a flag, a variable and a row of the manual.
"""

import logging
import os
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from paxos_rsm.config.checks import Port, auth_token_options, parse_initial_cluster, ports_of, url_address
from paxos_rsm.config.definitions import (
    ENVIRONMENT_PREFIX,
    FRAME_OVERHEAD_BYTES,
    IDENTITY,
    LOGGED_BYTES_MAX,
    OPTIONS,
    Option,
    ServerConfig,
    Tuning,
    member_id_of,
)
from paxos_rsm.config.etcd_flags import EtcdFlag, FlagRefusal
from paxos_rsm.config.sources import RawValue, Sources, read_sources
from paxos_rsm.config.values import checked, unit_warnings
from paxos_rsm.errors import ConfigError
from paxos_rsm.util.text_files import unquoted
from paxos_rsm.util.units import SWITCHES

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

log = logging.getLogger(__name__)

ETCD_ELECTION_TIMEOUT_MS = 1_000
"""Default of etcd's --election-timeout, in milliseconds."""


class Loaded(NamedTuple):
    """A valid configuration, and the warnings about its sources."""

    config: ServerConfig
    warnings: list[str]


def load_config(
    flags: Mapping[str, Any] | None = None,
    environ: Mapping[str, str] | None = None,
    file: Path | None = None,
    *,
    warn: Callable[[str], object] = log.warning,
    note: Callable[[str], object] = lambda message: None,
    probe: Callable[[ServerConfig], None] = lambda config: None,
) -> ServerConfig:
    """Loads the configuration of a server from all sources and validates it.

    The keys of ``flags`` are field names, or etcd flags such as ``--snapshot-count``. A value of None, () or an empty
    string counts as not set. ``environ`` defaults to ``os.environ``. ``file`` contains TOML, environment variables or
    etcd's YAML, as its suffix says, and can also be named by PAXOS_RSM_CONFIG_FILE. ``warn`` is called with a message
    for each etcd setting that has no effect, and for each number that seems to lack its unit.
    ``note`` is called with a line that names the variables of etcd that are set, before their values are checked.
    ``probe`` is called only if etcd's variables would reconfigure a server that already has data, and may raise
    ConfigError to refuse them.
    Raises ConfigError, which names the source of an invalid value.
    """
    sources = read_sources(flags or {}, os.environ if environ is None else environ, file)
    if sources.etcd_variables:
        note(f"using etcd's variables: {', '.join(sources.etcd_variables)}")
    loaded = _merge([*sources.values, *sources.from_etcd_variables()])
    if sources.etcd_variables:
        _check_data_is_kept(sources, loaded.config, probe)
    if sources.empty_files and not loaded.config.initial_cluster and not _has_data(loaded.config):
        raise ConfigError(
            f"the configuration file {sources.empty_files[0]} has no settings, so this server would found a cluster "
            "of one. Fill in the file, or start without it"
        )
    for warning in (*sources.warnings, *loaded.warnings):
        warn(warning)
    return loaded.config


# ---- merging -----------------------------------------------------------------------------------------------


def _merge(sources: Iterable[RawValue]) -> Loaded:
    """Merges values, of which the first for each setting wins. Raises ConfigError."""
    winners: dict[Option, RawValue] = {}
    values: dict[Option, Any] = {}
    etcd_only: list[tuple[EtcdFlag, RawValue]] = []
    warnings = []
    for raw in sources:
        option = raw.setting
        if isinstance(option, EtcdFlag):
            etcd_only.append((option, raw))
        elif option not in winners:
            winners[option], values[option] = raw, checked(option, raw.value, raw.source)
            warnings += unit_warnings(option, raw.value, raw.source)
        elif not raw.is_etcds:  # overridden, but it must still be valid
            checked(option, raw.value, raw.source)
        elif not _agrees(option, raw, values[option]):
            warnings.append(
                f"{raw.source} has no effect: {winners[option].source} has another value and wins"
            )
    tuning = _tuning_with_defaults({option.field: value for option, value in values.items() if option.tuning})
    config = ServerConfig(
        **{option.field: value for option, value in values.items() if not option.tuning},
        tuning=tuning,
        sets_keepalive_timeout=any(option.field == "keepalive_timeout_ms" for option in values),
    )
    for flag, raw in etcd_only:
        if _is_refused(flag, raw.value, config):
            raise ConfigError(f"{raw.source} is refused: {flag.reason}")
        if flag.refusal is not FlagRefusal.UNLESS_OFF:
            reason = flag.reason if flag.refusal is FlagRefusal.NEVER else "the members are already known"
            warnings.append(f"{raw.source} has no effect here: {reason}")
    config.validate()
    sizes = {
        "--max-request-bytes": config.tuning.request_bytes_max,
        "--entry-bytes-max": config.tuning.entry_bytes_max,
    }
    for setting, size_bytes in sizes.items():
        if size_bytes > LOGGED_BYTES_MAX:
            warnings.append(f"{setting} is lowered to {LOGGED_BYTES_MAX}, the most that a log entry can hold")
    return Loaded(config, warnings)


def _agrees(option: Option, raw: RawValue, value: Any) -> bool:
    """Whether ``raw`` is valid and converts to ``value``."""
    try:
        return bool(checked(option, raw.value, raw.source) == value)
    except ConfigError:
        return False


def _tuning_with_defaults(values: dict[str, Any]) -> Tuning:
    """Returns the Tuning with these values. The default tick and election timeout adapt to the heartbeat interval."""
    heartbeat_ms = values.get("heartbeat_ms", Tuning.heartbeat_ms)
    defaults = {"tick_ms": min(Tuning.tick_ms, heartbeat_ms)}
    if 5 * heartbeat_ms > Tuning.election_timeout_ms:
        defaults["election_timeout_ms"] = max(ETCD_ELECTION_TIMEOUT_MS, 5 * heartbeat_ms)
    return Tuning(**defaults | values)


def _is_refused(flag: EtcdFlag, value: Any, config: ServerConfig) -> bool:
    """Whether an etcd flag that we do not implement must stop the server, because ignoring it would risk data."""
    if flag.refusal is FlagRefusal.WITHOUT_MEMBERS:
        return not config.initial_cluster and not _has_data(config)
    return flag.refusal is FlagRefusal.UNLESS_OFF and SWITCHES.get(unquoted(str(value)).lower()) != 0


# ---- existing data -----------------------------------------------------------------------------------------


def _check_data_is_kept(
    sources: Sources, config: ServerConfig, probe: Callable[[ServerConfig], None]
) -> None:
    """Raises ConfigError if etcd's variables lead away from a directory with data. They may be meant for an etcd."""
    try:
        without = _merge(sources.values).config
    except ConfigError:  # no server can have run without etcd's variables
        return
    if config == without or not _has_data(without):
        return
    if os.path.realpath(config.directory) != os.path.realpath(without.directory):
        raise ConfigError(
            f"this server has data in {os.path.abspath(without.directory)}, but etcd's variables "
            f"({', '.join(sources.etcd_variables)}) lead to {os.path.abspath(config.directory)}. "
            "Remove them if they are meant for etcd, or choose the directory with --data-dir"
        )
    probe(config)


def _has_data(config: ServerConfig) -> bool:
    return os.path.exists(config.directory / IDENTITY)
