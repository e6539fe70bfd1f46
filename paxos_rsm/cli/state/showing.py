"""Prints a state. A pipe or a file gets all of it. A terminal gets only the beginning, and no control characters."""

import sys
from collections.abc import Sequence
from pathlib import Path

import click

from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.cli.output import one_line, warn
from paxos_rsm.cli.state.sources import read_state
from paxos_rsm.cli.state.users_code import new_machine, running_users_code
from paxos_rsm.machines.user_code.states.expressions import evaluate, is_expression
from paxos_rsm.machines.user_code.states.outline import state_of
from paxos_rsm.machines.user_code.states.show import lines_of_state, lines_of_values
from paxos_rsm.testing.inspection.dumps import dump_in
from paxos_rsm.testing.inspection.pending_calls import with_readable_calls
from paxos_rsm.testing.inspection.trial import load_saved

TERMINAL_DUMP_BYTES_MAX = 8000
TERMINAL_LINES_MAX = 200
TERMINAL_LINE_CHARS_MAX = 400


def show_dump(settings: GlobalOptions, source: Path | None) -> None:
    dump = dump_in(read_state(settings, source).slices).data
    if not sys.stdout.isatty():
        click.echo(dump, nl=False)
        return
    for line in dump[:TERMINAL_DUMP_BYTES_MAX].split(b"\n"):
        click.echo(one_line(line))
    if len(dump) > TERMINAL_DUMP_BYTES_MAX:
        warn("this is only the beginning. A pipe or a file gets the whole dump")


def show_attributes(settings: GlobalOptions, source: Path | None, machine_name: str, wanted: str) -> None:
    """``wanted`` is an expression about ``self``, or a text to search for. An empty one matches everything."""
    machine = new_machine(machine_name)  # first, so that a wrong name costs no download
    saved = read_state(settings, source, shown_by=machine)
    with running_users_code("loading the state"):
        load_saved(machine, saved)
    del saved  # the search needs the memory
    with running_users_code("searching the state"):
        lines = _matching_lines(machine, wanted.strip())

    if sys.stdout.isatty():
        _print_beginning(lines)
    else:
        click.echo("\n".join(lines))


def _matching_lines(machine: object, wanted: str) -> list[str]:
    view = with_readable_calls(machine)
    if is_expression(wanted):
        try:
            values = evaluate(wanted, machine, view)
        except MemoryError:
            raise
        except Exception as error:
            raise Failure(f"{wanted} raised {type(error).__name__}: {error}") from None
        return lines_of_values(values)
    lines = lines_of_state(state_of(view), containing=wanted)
    if not lines:
        raise Failure(
            f"nothing in the state contains {wanted}" if wanted else "the instance has no attributes"
        )
    return lines


def _print_beginning(lines: Sequence[str]) -> None:
    is_shortened = len(lines) > TERMINAL_LINES_MAX
    for line in lines[:TERMINAL_LINES_MAX]:
        if len(line) > TERMINAL_LINE_CHARS_MAX:
            is_shortened = True
            click.echo(f"{line[:TERMINAL_LINE_CHARS_MAX]}…")
        else:
            click.echo(line)
    if is_shortened:
        warn(
            f"the output is shortened. Select a part with --show, or send all {len(lines):,} lines to a pipe"
        )
