"""Reads and changes one part of a running service's state. A member gets only data, and never code."""

import ast
import json
from typing import Any

import click

from paxos_rsm.cli.connect import run
from paxos_rsm.cli.direct import service_methods
from paxos_rsm.cli.failures import BadInput, Failure
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.cli.output import json_text, print_json
from paxos_rsm.client import AsyncClient
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.services.messages.calls import NOT_EXECUTED, response_of
from paxos_rsm.services.messages.edits import EditRequest, encode_edit
from paxos_rsm.services.state.declared.built_in import SCALAR_WRITERS
from paxos_rsm.util.printable import printable

UNSUPPORTED = "--at needs a service with a declared state, on a release after 0.13.0"
BAD_PATH = """--at needs a path such as 'jobs["j1"].state'. For other expressions, use --machine and --show"""
BAD_VALUE = """--set needs JSON, such as 5, null, '"text"' or '{"field": 5}'"""
DUMP_PREFIX = ".state"
"""Begins the paths that ``--diff`` prints."""


def read_or_edit(
    settings: GlobalOptions, path: str, value: str | None, delete: bool, tag: str | None
) -> None:
    """Without a ``tag``, it changes nothing."""
    try:
        node = None if value is None else json.loads(value)
    except (ValueError, RecursionError):
        raise BadInput(BAD_VALUE) from None
    edit = EditRequest(steps_of(path), value is not None, node, delete, tag)
    call = encode_edit(edit)

    async def work(client: AsyncClient) -> Any:
        if not await service_methods(client.endpoints, client.timeout_s):
            raise Failure(UNSUPPORTED)
        # The dry run always comes first, because it makes more checks, and gives the reason of a refusal.
        preview = json.loads(response_of(await client.query(call)).decode("utf-8", "surrogatepass"))
        if tag is not None:
            response_of(await client.submit(call))
        return preview

    try:
        preview = run(settings, work)
    except StatusError as error:
        reason = (
            UNSUPPORTED
            if error.code is StatusCode.UNIMPLEMENTED
            else error.details.removeprefix(NOT_EXECUTED)
        )
        raise Failure(NOT_EXECUTED + reason if edit.is_change else reason) from None
    if edit.is_change:
        _print_changes(preview, is_dry_run=tag is None)
    else:
        print_json(preview["value"])


def _print_changes(preview: dict[str, Any], *, is_dry_run: bool) -> None:
    for place, old, new in preview["changes"]:
        click.echo(printable(f"{place}: {_value_text(old)} -> {_value_text(new)}"))
    if not preview["changes"]:
        click.echo("The state already has this value")
    if is_dry_run:
        click.echo(f"This was a dry run. To make the change, add --if {preview['tag']}", err=True)


def _value_text(node: Any) -> str:
    return "(absent)" if node == {"$": "absent"} else json_text(node)


def steps_of(path: str) -> list[Any]:
    """Reads a path as Python writes it, with or without ``self``, or as ``--diff`` prints it."""
    path = path.strip()
    if path.startswith(DUMP_PREFIX):
        path = "self" + path.removeprefix(DUMP_PREFIX)
    steps: list[Any] = []
    try:
        node = ast.parse(path, mode="eval").body
        while isinstance(node, ast.Attribute | ast.Subscript):
            steps.insert(0, node.attr if isinstance(node, ast.Attribute) else _key_of(node.slice))
            node = node.value
        json.dumps(steps)
    except (SyntaxError, ValueError, TypeError, RecursionError):
        raise BadInput(BAD_PATH) from None
    if not isinstance(node, ast.Name):
        raise BadInput(BAD_PATH)
    return steps if node.id == "self" else [node.id, *steps]


def _key_of(node: ast.expr) -> Any:
    match node:
        case ast.Call(func=ast.Name(id="UUID" | "Decimal" as name), args=[ast.Constant(value=str(text))]):
            return {"$": name, "value": text}
        case ast.Tuple(elts=items):
            return list(map(_key_of, items))
        case ast.Constant(value=bytes(data)):
            return SCALAR_WRITERS[bytes](data)
    return ast.literal_eval(node)
