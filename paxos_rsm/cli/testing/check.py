"""``paxos-rsm check history``: prints and draws the verdict of `paxos_rsm.checker` on a recorded history."""

import importlib
import os
import sys
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource
from rich.console import Console
from rich.text import Text

from paxos_rsm.cli.failures import EXIT_BAD_USAGE, EXIT_ERROR, EXIT_UNDECIDED, Failure
from paxos_rsm.cli.files import PUBLIC, InputPath, OutputFile, OutputPath
from paxos_rsm.cli.options import option, subcommand
from paxos_rsm.cli.output import print_json, print_table
from paxos_rsm.cli.stdin import text_lines
from paxos_rsm.cli.testing.perf import perf
from paxos_rsm.cli.usage import HelpfulGroup
from paxos_rsm.cli.value_types import DURATION
from paxos_rsm.errors import HistoryError
from paxos_rsm.util.os.special_files import STDIN, is_stream

if TYPE_CHECKING:
    from paxos_rsm.checker import Model, Operation, Result

PREFIX_SHOWN = 10

STYLES = {"linearizable": "bold green", "violation": "bold red", "unknown": "bold yellow"}
DEFAULT_MODEL = "revisions"


class BadHistory(Failure):
    """The history or the model cannot be used."""

    exit_code = EXIT_BAD_USAGE


class DrawingPath(OutputPath):
    """A file to write after the check. Its directory is checked before."""

    def __init__(self) -> None:
        super().__init__(is_binary=False, writable=True)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        path = super().convert(value, param, ctx)
        if is_stream(path):
            return path
        directory = path.parent
        if not directory.is_dir():
            self.fail(f"the directory {str(directory)!r} for {path.name!r} does not exist", param, ctx)
        if not os.access(directory, os.W_OK) and not path.is_symlink():
            self.fail(f"the directory {str(directory)!r} is not writable", param, ctx)
        return path


def load_model(name: str) -> "Model":
    """Creates a built-in model, or one of a class ``module:Class``. Raises click.BadParameter if there is none."""
    from paxos_rsm.checker import Model, models

    if name in models.MODELS:
        return models.MODELS[name]()
    module_name, separator, class_name = name.partition(":")
    if not separator:
        raise click.BadParameter(
            f"{name!r} is not a model: use {', '.join(models.MODELS)}, revisions, or your own class as module:Class"
        )
    directory = os.getcwd()
    if directory not in sys.path:
        sys.path.insert(0, directory)  # the current directory, as with `python -m`
    try:
        model = getattr(importlib.import_module(module_name), class_name)()
    except Exception as error:  # a user's module may raise anything
        raise click.BadParameter(f"{name}: {type(error).__name__}: {error}") from error
    if not isinstance(model, Model):
        raise click.BadParameter(f"{name} is not a subclass of paxos_rsm.checker.Model")
    return model


@click.group("check", cls=HelpfulGroup)
def check() -> None:
    """Check a recorded history, or the performance of a cluster.

    Examples:
      paxos-rsm check history run.jsonl --model kv
      paxos-rsm check history chaos-7/history.jsonl --html run.html
      paxos-rsm check perf --load m
    """


@subcommand("history", check, connects=False)
@click.argument("file", type=InputPath())
@option(
    "--model MODEL",
    "Expected behaviour: revisions (a key-value store with revisions, transactions and ranges, as recorded by"
    " chaos), register, cas, kv, lock, counter, or your own class as module:Class.",
    str,
    name="model_name",
    default=DEFAULT_MODEL,
)
@option("--timeout", "Time limit.", DURATION, name="timeout_s", default="60s")
@option("--html", "Draw the history to this HTML file.", DrawingPath(), name="html_path")
@option("--svg", "Draw the history to this SVG file.", DrawingPath(), name="svg_path")
@option("--key", "Key to draw. [default: the key with the violation]", str)
@option(
    "--incomplete",
    "With --model revisions, allow revisions that no recorded operation explains, because other clients also wrote.",
)
@option(
    "-w --write-out",
    "Output format.",
    click.Choice(["simple", "json"], case_sensitive=False),
    default="simple",
    show_default=False,
)
@click.pass_context
def history(
    ctx: click.Context,
    file: Path,
    model_name: str,
    timeout_s: float,
    html_path: Path | None,
    svg_path: Path | None,
    key: str | None,
    incomplete: bool,
    write_out: str,
) -> None:
    """Check whether the history in FILE is linearizable.

    Examples:
      paxos-rsm check history run.jsonl --model register
      paxos-rsm check history chaos-7/history.jsonl --timeout 5m --html run.html
      paxos-rsm check history run.jsonl --model my_models:Queue

    FILE has one JSON object per line, as described in docs/reference/checker.md; - reads standard input.

    Exit codes: 0 linearizable; 1 a violation; 4 inconclusive (timed out or nothing to check), which is not a pass; 128
    invalid usage or an invalid history.
    """
    from paxos_rsm import checker

    model = None if model_name == "revisions" else load_model(model_name)
    if incomplete and model is not None:
        raise click.UsageError("--incomplete goes with --model revisions", ctx)
    if html_path and html_path == svg_path:
        raise click.UsageError(f"--html and --svg both write to {html_path}; give different files", ctx)
    try:
        operations = checker.read_history(text_lines() if file == Path(STDIN) else file)
        drawn = _key_named(operations, key)
        result = _verdict(operations, model, timeout_s, complete=not incomplete)
        title = "History" if file == Path(STDIN) else file.name
        if html_path:
            page = checker.draw_html(operations, result, model=model, key=drawn, title=title)
            _save_drawing(html_path, page)
        if svg_path:
            _save_drawing(svg_path, checker.draw_svg(operations, result, model=model, key=drawn))
    except HistoryError as error:
        defaulted = ctx.get_parameter_source("model_name") is ParameterSource.DEFAULT
        hint = f" (without --model, the model {DEFAULT_MODEL} is used)" if defaulted else ""
        raise BadHistory(f"{error}{hint}") from None
    if write_out == "json":
        print_json(_as_json(result))
    else:
        _show(result, model or checker.Model())
        for path in filter(None, (html_path, svg_path)):
            click.echo(f"drawn to {path}")
    if not result.ok:
        ctx.exit(EXIT_ERROR if result.verdict is checker.Verdict.VIOLATION else EXIT_UNDECIDED)


def _save_drawing(path: Path, text: str) -> None:
    with OutputFile(path, "drawing", PUBLIC) as out:
        out.write(text.encode())


def _verdict(
    operations: "list[Operation]", model: "Model | None", timeout_s: float, *, complete: bool
) -> "Result":
    """Checks the history. Without ``model``, checks a store with revisions. Unknown if there is nothing to check."""
    from paxos_rsm import checker

    if model is None:
        result = checker.check_revisions(operations, complete=complete, timeout_s=timeout_s)
    else:
        result = checker.check(operations, model, timeout_s=timeout_s)
    if not result.ok or any(op.status != "fail" for op in operations):
        return result
    empty = "every operation of the history failed" if operations else "the history is empty"
    return replace(result, verdict=checker.Verdict.UNKNOWN, reason=f"{empty}: there is nothing to check")


def _key_named(operations: "list[Operation]", name: str | None) -> Any:
    if name is None:
        return None
    for op in operations:
        if str(op.key) == name:
            return op.key
    raise click.BadParameter(f"no operation has the key {name!r}", param_hint="--key")


def _show(result: "Result", model: "Model") -> None:
    console = Console(markup=False, highlight=False, soft_wrap=True)
    verdict = result.verdict.value
    console.print(Text.assemble((verdict, STYLES[verdict]), ": ", result.reason))
    console.print(
        f"{result.operations} operations, {result.partitions} keys, {result.steps} steps, {result.elapsed_s:.2f} s",
        style="dim",
    )
    if not result.unplaced:
        return
    first = max(0, len(result.prefix) - PREFIX_SHOWN)
    rows = [_row(str(number + 1), op, model) for number, op in enumerate(result.prefix) if number >= first]
    rows += [_row("✗", op, model) for op in result.unplaced]
    console.print(
        f"end of the longest valid order found ({len(result.prefix)} operations), and operations that do not fit (✗):"
    )
    print_table(("place", "process", "operation", "call", "return"), rows, right=("place", "call", "return"))


def _row(position: str, op: "Operation", model: "Model") -> list[str | Text]:
    style = "bold red" if position == "✗" else ""
    returned = "" if op.return_ is None else f"{op.return_:g}"
    cells = (position, str(op.process), model.describe(op), f"{op.call:g}", returned)
    return [Text(cell, style=style) for cell in cells]


def _as_json(result: "Result") -> dict[str, Any]:
    from paxos_rsm.checker.history import operation_to_json

    return {
        "verdict": result.verdict.value,
        "reason": result.reason,
        "operations": result.operations,
        "partitions": result.partitions,
        "steps": result.steps,
        "elapsed_s": result.elapsed_s,
        "key": None if result.key is None else str(result.key),
        "unplaced": [operation_to_json(op) for op in result.unplaced],
        "prefix": [operation_to_json(op) for op in result.prefix],
        "states": list(result.states),
        "undecided": [str(key) for key in result.undecided],
    }


check.add_command(perf)
