"""Lets ``paxos-rsm server`` read the command line of etcd: its flags, also with one dash."""

from collections.abc import Iterator, Mapping
from textwrap import TextWrapper
from typing import Any

import click

from paxos_rsm.cli.quick import version_line
from paxos_rsm.cli.usage import SectionCommand, needs_value
from paxos_rsm.config.etcd_flags import ETCD_FLAGS, summary

SECTION = "Other flags of etcd (also with experimental-, where etcd has that)"
OPTIONAL_VALUE: dict[str, Any] = {"is_flag": False, "flag_value": "true"}
"""Attributes of a switch, which may be given without a value, as in etcd.

Do not add a default, or click 8.3.0 and 8.3.1 require the value.
"""

_NAMES = {f"etcd_{number}": name for number, name in enumerate(ETCD_FLAGS)}
"""Maps the name of a click parameter to etcd's flag."""


class _Summarized(click.Option):
    """An option that the help lists only in the summary."""

    def get_help_record(self, ctx: click.Context) -> None:
        return None


class EtcdCommand(SectionCommand):
    """A command that also has all flags of etcd that it does not declare."""

    def __init__(self, *args: Any, **more: Any) -> None:
        super().__init__(*args, **more)
        declared = {name for each in self.params for name in each.opts}
        for parameter, name in _NAMES.items():
            if f"--{name}" not in declared:
                switch: dict[str, Any] = OPTIONAL_VALUE if ETCD_FLAGS[name].is_switch else {}
                self.params.append(_Summarized([f"--{name}", parameter], allow_from_autoenv=False, **switch))

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        options = {name: each for each in self.get_params(ctx) for name in each.opts}
        return super().parse_args(ctx, list(_with_two_dashes(args, options)))

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        super().format_options(ctx, formatter)
        # click would break lines inside of flags.
        wrapper = TextWrapper(formatter.width, "  ", "      ", break_long_words=False, break_on_hyphens=False)
        with formatter.section(SECTION):
            for names, effect in summary():
                formatter.write(wrapper.fill(f"{', '.join(names)}: {effect}.") + "\n")


def _with_two_dashes(args: list[str], options: Mapping[str, click.Parameter]) -> Iterator[str]:
    """Turns ``-name`` into ``--name``, as programs in Go do, except where it is the value of a flag."""
    expects_value = False
    for arg in args:
        word = f"-{arg}" if not expects_value and f"-{arg}".partition("=")[0] in options else arg
        option = None if expects_value else options.get(word)
        expects_value = needs_value(option)
        yield word


def by_flag(parameters: Mapping[str, Any]) -> dict[str, Any]:
    """Renames the parameters that stand for etcd's flags to ``--flag``, as ``load_config`` expects."""
    return {f"--{_NAMES[name]}" if name in _NAMES else name: value for name, value in parameters.items()}


def show_versions(ctx: click.Context, _option: click.Parameter, requested: bool) -> None:
    """Prints the line that scripts for etcd read, and our version."""
    if requested and not ctx.resilient_parsing:
        from paxos_rsm.server.etcd.maintenance_service import ETCD_VERSION  # help does not need the server

        click.echo(f"etcd Version: {ETCD_VERSION}\n{version_line()}", nl=False)
        ctx.exit()
