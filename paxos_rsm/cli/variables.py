"""Warns of environment variables that have our prefix, or etcd's, and no effect."""

import re
from collections.abc import Iterable, Iterator

import click

from paxos_rsm.util.spelling import nearest

PREFIX = "PAXOS_RSM_"
LIKENESS = 0.85
"""Least likeness of a variable that is misspelled, not one of the user's own."""

SET_BY_OTHERS = re.compile(r"SHIM(_DIRECTORY)?|(\w+_)?(SERVICE_(HOST|PORT(_\w+)?)|PORT(_\d+_\w+)?)")
"""Variables of `paxos_rsm.lab.local.shim`, and those of Kubernetes for services whose names begin with paxos-rsm."""


def without_effect(root: click.Group, given: Iterable[str], *, name_all: bool) -> Iterator[str]:
    """Yields a sentence for each misspelled variable. With ``name_all``, also for those that resemble no right one."""
    names = {name.removeprefix(PREFIX) for name in given if name.startswith(PREFIX)}
    known = {str(each.envvar).removeprefix(PREFIX) for each in root.params}
    if names <= known:
        return
    from paxos_rsm.settings.definitions import OPTIONS
    from paxos_rsm.settings.sources import CONFIG_FILE_VARIABLE  # most commands do not need them

    known |= {name.removeprefix(PREFIX) for name in (CONFIG_FILE_VARIABLE, *(each.env for each in OPTIONS))}
    context = click.Context(root)
    commands = {f"{each.upper().replace('-', '_')}_": each for each in root.list_commands(context)}
    for name in sorted(names - known):
        prefix = next(filter(name.startswith, commands), "")
        own = root.get_command(context, commands[prefix]) if prefix else None
        alike = {*known, *(_variables(own, prefix) if own else ())}
        if name in alike or SET_BY_OTHERS.fullmatch(name):
            continue
        if right := nearest(name, alike, LIKENESS):
            yield f"the variable {PREFIX}{name} has no effect; {PREFIX}{right} has"
        elif name_all and not prefix:  # `lock` and `watch` set variables for the programs that they run
            yield f"the variable {PREFIX}{name} has no effect"


def misspelled_for_etcd(given: Iterable[str]) -> Iterator[str]:
    """Yields a sentence for each variable that resembles one of etcd's server. Clients of etcd have many others."""
    from paxos_rsm.settings.etcd_flags import VARIABLE_PREFIX  # only servers need them
    from paxos_rsm.settings.sources import ETCD_VARIABLES

    known = {name.removeprefix(VARIABLE_PREFIX) for name in ETCD_VARIABLES}
    names = {name.removeprefix(VARIABLE_PREFIX) for name in given if name.startswith(VARIABLE_PREFIX)}
    for name in sorted(names - known):
        if name == "ROOT_PASSWORD":  # the start script of Bitnami's image turns on access control with it
            yield f"the variable {VARIABLE_PREFIX}{name} has no effect; access control needs `paxos-rsm auth enable`"
        elif not SET_BY_OTHERS.fullmatch(name) and (right := nearest(name, known, LIKENESS)):
            yield f"the variable {VARIABLE_PREFIX}{name} has no effect; did you mean {VARIABLE_PREFIX}{right}?"


def _variables(command: click.Command, prefix: str) -> Iterator[str]:
    """Yields the variables of a command's options."""
    for each in command.params:
        if isinstance(each, click.Option) and each.allow_from_autoenv and each.name:
            yield prefix + each.name.upper()
    if isinstance(command, click.Group):
        for name, part in command.commands.items():
            yield from _variables(part, f"{prefix}{name.upper().replace('-', '_')}_")
