"""Declares a command that sends its arguments in one request and prints the answer."""

from collections.abc import Callable, Iterable
from typing import Any

import click

from paxos_rsm.cli import direct
from paxos_rsm.cli.answers import show, show_or_print_lines
from paxos_rsm.cli.options import GlobalOptions, subcommand
from paxos_rsm.cli.value_types import Parsed


def _text(name: str) -> str:
    name.encode()  # raises ValueError for an argument that is not UTF-8
    return name


NAME = Parsed("name", _text)


def one_call(
    group: click.Group,
    example: str,
    method: str,
    help: str,
    prints: str | Callable[[Any], Iterable[str]] | None = None,
    *,
    is_read: bool = False,
    **arguments: str,
) -> None:
    """Adds a command to ``group``. ``example`` is its name, with the values that its help shows for the arguments.

    Each keyword maps a field of the request to the name of its argument. ``prints`` is a line with such fields in
    braces, or a function that returns the lines for an answer. By default, `paxos_rsm.cli.answers` prints the answer.
    Only a request with ``is_read`` may be repeated at another server.
    """

    def call(settings: GlobalOptions, **values: str) -> None:
        fields = {field: values[f"{field}_field"] for field in arguments}
        send = direct.ask_any if is_read else direct.change_once
        answer = send(settings, method, **fields)
        if prints is None:
            show(settings, answer)
        else:
            lines = prints(answer) if callable(prints) else [prints.format(**fields)]
            show_or_print_lines(settings, answer, *lines)

    call.__doc__ = f"{help}\n\nExamples:\n  paxos-rsm {group.name} {example}"
    command = subcommand(example.split()[0], group)(call)
    for field, name in arguments.items():
        # Without the suffix, the field ``user`` would collide with the option ``--user``.
        command.params.append(click.Argument([f"{field}_field"], type=NAME, metavar=name))
