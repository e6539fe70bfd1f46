"""The driver changes a `Node` only through its methods, and reads it only through its methods and properties."""

import ast
from pathlib import Path

import pytest

from paxos_rsm.paxos.node import Node
from paxos_rsm.slot_log import replica

NODE_NAMES = {"node", "_node"}
INTERFACE = {name for name in vars(Node) if not name.startswith("_")} | {"me", "settings", "ticks"}


def is_node(expression):
    return ast.unparse(expression).rpartition(".")[2] in NODE_NAMES


def violations(source):
    """Yields the code that uses a part of a node, assigns to a node, or hides a node under another name."""
    for each in ast.walk(ast.parse(source)):
        match each:
            case ast.Attribute(value=owner, ctx=ast.Load()):
                is_wrong = each.attr not in INTERFACE and is_node(owner)
            case ast.Attribute(value=owner):
                is_wrong = not NODE_NAMES.isdisjoint(ast.unparse(owner).split("."))
            case ast.arg(annotation=ast.Name(id="Node")):
                is_wrong = each.arg not in NODE_NAMES
            case ast.Assign(targets=[target], value=ast.Attribute() | ast.Name() as value):
                is_wrong = is_node(value) and not is_node(target)
            case _:
                is_wrong = False
        if is_wrong:
            yield ast.unparse(each)


@pytest.mark.parametrize(
    "path", sorted(Path(replica.__file__).parent.rglob("*.py")), ids=lambda path: path.name
)
def test_the_driver_uses_only_the_interface_of_the_node(path):
    assert list(violations(path.read_text(encoding="utf-8"))) == []


@pytest.mark.parametrize(
    "source",
    [
        "node.congestion.peers = peers",
        "log = self._replica.node.log",
        "self._node._step_down()",
        "node.ticks.now += 1",
        "paxos = self.node",
        "def drive(paxos: Node): ...",
    ],
)
def test_a_violation_is_found(source):
    assert list(violations(source))
