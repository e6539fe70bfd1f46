"""Formats responses of the servers, with one module for each ``-w``.

Where etcdctl has the same output, ours is identical (tests/unit/cli/answers compares it with recorded output).
"""

import os
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from paxos_rsm.cli.answers.ids import with_hex_ids
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.cli.output import Style, print_json, print_lines
from paxos_rsm.util.printable import printable

if TYPE_CHECKING:
    from google.protobuf.message import Message


def show(settings: GlobalOptions, answer: "Message", style: Style | None = None, **more: object) -> None:
    """Prints ``answer`` in the format of ``-w``. ``more`` is added to the JSON members and the fields."""
    style = style or Style(hex=settings.hex)
    if settings.write_out == "json":
        from paxos_rsm.cli.answers import json

        print_lines([json.line(answer, settings.hex, style, **more)])
    elif settings.write_out == "fields":
        from paxos_rsm.cli.answers import fields

        print_lines([*fields.lines(answer, settings.hex), *fields.mapping_lines(more)])
    elif settings.write_out == "table":
        from paxos_rsm.cli.answers import table

        table.print_answer(answer, style)
    else:
        from paxos_rsm.cli.answers import simple

        print_lines(simple.lines(answer, style))


def show_or_print_lines(settings: GlobalOptions, answer: "Message", *lines: str) -> None:
    """Prints ``lines``, or the answer with ``-w json`` and ``-w fields``."""
    if settings.write_out in ("json", "fields"):
        show(settings, answer)
    else:
        print_lines(os.fsencode(printable(line)) for line in lines)


def with_id_format(settings: GlobalOptions, values: Any) -> Any:
    """Returns values for ``-w json`` or ``-w fields``, with their IDs in hexadecimal if ``--hex`` is given."""
    return with_hex_ids(values) if settings.hex else values


def print_fields(values: Mapping[str, Any]) -> None:
    """Prints values that are not from a response as ``-w fields`` does."""
    from paxos_rsm.cli.answers.fields import mapping_lines

    print_lines(mapping_lines(values))


def print_values(settings: GlobalOptions, values: Mapping[str, Any]) -> bool:
    """Prints values for ``-w json`` or ``-w fields``. Returns False for the other formats, and prints nothing."""
    if settings.write_out == "json":
        print_json(values)
    elif settings.write_out == "fields":
        print_fields(values)
    else:
        return False
    return True
