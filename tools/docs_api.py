"""An extension of Griffe, with which mkdocstrings reads the source of the Python API."""

import inspect
import re
import textwrap
from contextlib import suppress
from copy import copy
from typing import Any

import griffe

ROLE = re.compile(r":(?:class|meth|func|attr|data|mod):`(~?)([\w.]+)`")
EXAMPLE = re.compile(r"(\S?)::\n\n((?: .*\n|\n)+)")


def as_markdown(text: str, scope: griffe.Object) -> str:
    """Translates the reStructuredText that our docstrings use: references to names, and examples."""

    def reference(role: re.Match[str]) -> str:
        first, dot, rest = role[2].partition(".")
        with suppress(griffe.NameResolutionError):
            first = scope.resolve(first)
        shown = role[2].rpartition(".")[2] if role[1] else role[2]
        return f'<autoref identifier="{first}{dot}{rest}" optional>`{shown}`</autoref>'

    def example(found: re.Match[str]) -> str:
        return f"{found[1] and found[1] + ':'}\n\n```python\n{textwrap.dedent(found[2]).strip()}\n```\n\n"

    return ROLE.sub(reference, EXAMPLE.sub(example, text + "\n"))


class ApiExtension(griffe.Extension):
    def on_package(self, *, pkg: griffe.Module, **_: Any) -> None:
        """Shows the methods of AsyncClient's internal base classes as its own, one subject after another."""
        client = pkg["client.async_client.AsyncClient"]
        bases, client.bases = {base.module.name: base for base in client.mro()}, []
        for subject in ("store", "recipe", "machine", "cluster"):
            for name, member in bases[f"{subject}_methods"].members.items():
                client.endlineno += 1  # members are sorted by line
                shown = copy(member)
                shown.lineno = client.endlineno
                if member.docstring:
                    shown.docstring = griffe.Docstring(member.docstring.value, parent=shown, parser="sphinx")
                client.set_member(name, shown)

    def on_class(self, *, cls: griffe.Class, **_: Any) -> None:
        """Adds what the blocking classes only get at run time: the methods and texts of their asynchronous twins."""
        if not cls.path.startswith("paxos_rsm.client.") or isinstance(cls.parent, griffe.Function):
            return
        for name, value in vars(griffe.dynamic_import(cls.path)).items():
            member = cls.members.get(name)
            if isinstance(member, griffe.Attribute) and inspect.isfunction(value):
                method = inspect.unwrap(value)
                twin = cls.modules_collection[f"{method.__module__}.{method.__qualname__}"]
                result = value.__annotations__["return"]
                returns = twin.returns if result == method.__annotations__["return"] else result
                member = griffe.Function(
                    name, parameters=twin.parameters, returns=returns, lineno=member.lineno
                )
                cls.set_member(name, member)
            is_described = isinstance(value, property) or inspect.isfunction(value)
            if isinstance(member, griffe.Object) and is_described and value.__doc__:
                member.docstring = griffe.Docstring(value.__doc__, parent=member, parser="sphinx")

    def on_object(self, *, obj: griffe.Object, **_: Any) -> None:
        if obj.docstring:
            obj.docstring.value = as_markdown(obj.docstring.value, obj)
