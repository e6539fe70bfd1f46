"""Reads the annotations of a class, in the same way on every version of Python.

``typing.get_type_hints`` would evaluate all of them at once, also those of attributes that are not state, which may
name what is imported only for a type checker. Here each is evaluated when it is needed.
"""

import builtins
import dataclasses
import inspect
import re
import sys
import typing
from collections import ChainMap
from collections.abc import Callable
from typing import Any

from paxos_rsm.util.structs import record

_FIRST_NAME = re.compile(r"(?<![.\w])\w+")
"""A name in an annotation that does not follow a dot."""


@record
class FieldAnnotation:
    """An annotation as it was written, which may be text or contain text."""

    written: Any
    owner: Any
    """The class, function or type alias in whose scope the text has its meaning."""

    def evaluated(self, path: str) -> Any:
        """Evaluates the outermost text. Raises TypeError."""
        annotation = self.written
        module = self.owner.__module__
        for _ in range(2):  # `from __future__ import annotations` turns quoted text into text with quotes
            if isinstance(annotation, typing.ForwardRef):
                module = annotation.__forward_module__ or module
                annotation = annotation.__forward_arg__
            if isinstance(annotation, str):
                annotation = self._evaluate(annotation, module, path)
        return annotation

    def _evaluate(self, text: str, module: str, path: str) -> Any:
        owner = self.owner
        parameters = {each.__name__: each for each in getattr(owner, "__type_params__", ())}
        module_names = vars(sys.modules[module]) if module in sys.modules else {}
        class_names = dict(getattr(owner, "__dict__", {}))
        # The class comes late, or `date: date = None` would find the default, and `set[str]` a method named `set`.
        names = ChainMap(parameters, module_names, vars(builtins), class_names, {owner.__name__: owner})
        try:
            return eval(text, {}, names)
        except Exception as error:
            raise TypeError(
                f"the annotation of {path} cannot be read: {error}. Import its classes at run time, and define them "
                "outside functions"
            ) from None


def own_annotations(cls: type) -> dict[str, Any]:
    """Returns the annotations in the body of this class."""
    if sys.version_info >= (3, 14):
        import annotationlib

        annotations = dict(annotationlib.get_annotations(cls, format=annotationlib.Format.FORWARDREF))
        texts = annotationlib.get_annotations(cls, format=annotationlib.Format.STRING)
        return annotations | _texts_with_hidden_names(cls, texts)
    return inspect.get_annotations(cls)


def signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """Evaluates no annotation, because a class that it names may be defined later."""
    if sys.version_info >= (3, 14):
        import annotationlib

        return inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
    return inspect.signature(function)


def _texts_with_hidden_names(cls: type, texts: dict[str, str]) -> dict[str, str]:
    """Returns the annotations in which Python 3.14 finds a method or a later default, as in ``bids: list[Bid]``.

    It evaluates them after the body of the class. As text, they find the class, as on earlier versions.
    """
    attributes = vars(cls)
    defaults = texts.keys() & {*attributes, *attributes.get("__dataclass_fields__", ())}
    methods = {name for name, each in attributes.items() if hasattr(type(each), "__get__")} - texts.keys()
    hidden = {}
    for name, text in texts.items():
        defaults.discard(name)
        if not (methods | defaults).isdisjoint(_FIRST_NAME.findall(text)):
            hidden[name] = text
    return hidden


def annotations_of(cls: type) -> dict[str, FieldAnnotation]:
    """Returns the annotations of a class and its bases, in the order of a dataclass's fields."""
    annotations = {}
    for base in reversed(cls.__mro__):
        for name, written in own_annotations(base).items():
            annotations[name] = FieldAnnotation(written, base)
    return annotations


def declares_field(annotation: FieldAnnotation, path: str) -> bool:
    """Whether instances have this attribute. ClassVar and the markers of dataclasses say that they do not."""
    evaluated = annotation.evaluated(path)
    if isinstance(evaluated, dataclasses.InitVar):
        return False
    outermost: object = typing.get_origin(evaluated) or evaluated
    return outermost not in (typing.ClassVar, dataclasses.InitVar, dataclasses.KW_ONLY)
