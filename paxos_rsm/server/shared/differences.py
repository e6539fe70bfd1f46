"""Finds how the settings and the code of a worker differ from those of its shared server."""

import os
import sys
from collections.abc import Iterator, Mapping
from typing import Any

from paxos_rsm.config.definitions import OPTIONS
from paxos_rsm.server.shared.messages import Settings
from paxos_rsm.util.interpreter import is_frozen


class ServerBaseline:
    """The settings and the code with which the server has started. Each worker is compared with them."""

    def __init__(self, starter: Mapping[str, Any]) -> None:
        """``starter`` is the introduction of the worker that has started the server."""
        self._starter = starter
        self._sources: dict[str, tuple[int, ...]] = {}
        """The state of the modules' files when the server became ready."""

    def record_sources(self) -> None:
        self._sources = dict(_sources())

    def differences(self, introduction: Mapping[str, Any]) -> Iterator[str]:
        """Yields the flags that differ from the server's, and "the code" if module files have moved or changed."""
        own = _flat_settings(self._starter)
        other = _flat_settings(introduction)
        for option in OPTIONS:
            if own[option.field] != other.get(option.field):  # another release may not have the setting
                yield f"--{option.flag}"
        if self._has_moved_files(introduction["files"]) or self._has_changed_sources():
            yield "the code"

    def _has_moved_files(self, files: Mapping[str, str]) -> bool:
        """Whether a worker has loaded one of the server's modules from another file."""
        own_files = self._starter["files"]
        return any(name in own_files and own_files[name] != file for name, file in files.items())

    def _has_changed_sources(self) -> bool:
        """Whether a module's file was changed or deleted since the server became ready."""
        if not self._sources:
            return False
        current = dict(_sources())
        return any(current.get(file) != state for file, state in self._sources.items())


def _flat_settings(introduction: Mapping[str, Any]) -> Settings:
    config = introduction["config"]
    return {**config, **config["tuning"]}


def _sources() -> Iterator[tuple[str, tuple[int, ...]]]:
    """Yields the files of all loaded modules, with what changes when they are replaced."""
    modules = list(sys.modules.values())
    files = [sys.executable] if is_frozen() else [getattr(module, "__file__", None) for module in modules]
    for file in files:
        if file is not None:
            try:
                status = os.stat(file)
            except OSError:
                continue
            yield file, (status.st_ino, status.st_size, status.st_mtime_ns)
