"""Hides how versions of Python differ when they parse the same code and print the same values.

Forms contain hashes of syntax and of ``repr`` (``function_text.py``). Servers write them as Python 3.11 does, whatever
version they run. An earlier release wrote them as its interpreter did, and such forms are still in logs and snapshots.
So a server can also describe its class in the dialects of those interpreters.
"""

import ast
import re
import sys
from functools import cache
from typing import Any, NamedTuple

NEW_CHARACTERS = {
    (3, 12): (
        "CF3 ECE 10EFD-10EFF 1123F-11241 11B00-11B09 11F00-11F10 11F12-11F3A 11F3E-11F59 1342F 13440-13455 1B132 "
        "1B155 1D2C0-1D2D3 1DF25-1DF2A 1E030-1E06D 1E08F 1E4D0-1E4F9 1F6DC 1F774-1F776 1F77B-1F77F 1F7D9 "
        "1FA75-1FA77 1FA87-1FA88 1FAAD-1FAAF 1FABB-1FABD 1FABF 1FACE-1FACF 1FADA-1FADB 1FAE8 1FAF7-1FAF8 2B739 "
        "31350-323AF"
    ),
    (3, 13): "2FFC-2FFF 31EF 2EBF0-2EE5D",
    (3, 14): (
        "897 1B4E-1B4F 1B7F 1C89-1C8A 2427-2429 31E4-31E5 A7CB-A7CD A7DA-A7DC 105C0-105F3 10D40-10D65 10D69-10D85 "
        "10D8E-10D8F 10EC2-10EC4 10EFC 11380-11389 1138B 1138E 11390-113B5 113B7-113C0 113C2 113C5 113C7-113CA "
        "113CC-113D5 113D7-113D8 113E1-113E2 116D0-116E3 11BC0-11BE1 11BF0-11BF9 11F5A 13460-143FA 16100-16139 "
        "16D40-16D79 18CFF 1CC00-1CCF9 1CD00-1CEB3 1E5D0-1E5FA 1E5FF 1F8B2-1F8BB 1F8C0-1F8C1 1FA89 1FA8F 1FABE "
        "1FAC6 1FADC 1FADF 1FAE9 1FBCB-1FBEF"
    ),
    (3, 15): (
        "88F C5C CDC 1ACF-1ADD 1AE0-1AEB 20C1 2B96 A7CE-A7CF A7D2 A7D4 A7F1 FBC3-FBD2 FD90-FD91 FDC8-FDCE 10940-10959 "
        "10EC5-10EC7 10ED0-10ED8 10EFA-10EFB 11B60-11B67 11DB0-11DDB 11DE0-11DE9 16EA0-16EB8 16EBB-16ED3 16FF2-16FF6 "
        "187F8-187FF 18D09-18D1E 18D80-18DF2 1CCFA-1CCFC 1CEBA-1CED0 1CEE0-1CEF0 1E6C0-1E6DE 1E6E0-1E6F5 1E6FE-1E6FF "
        "1F6D8 1F777-1F77A 1F8D0-1F8D8 1FA54-1FA57 1FA8A 1FA8E 1FAC8 1FACD 1FAEA 1FAEF 1FBFA 2B73A-2B73F 2CEA2-2CEAD "
        "323B0-33479"
    ),
}
"""Code points that ``repr`` prints since a version of Python, with its newer Unicode. Earlier versions escape them."""
CHARACTER = re.compile(r"\\\\|\\u[0-9a-f]{4}|\\U[0-9a-f]{8}|[^\0-\x7f]")
"""A character outside ASCII in a ``repr``, escaped or not. Also an escaped backslash, which begins no such escape."""
MAY_BE_FALSE = frozenset(["value", "level", "is_async", "simple"])
"""The fields of Python 3.11's syntax that count if they are zero or empty. In later fields, that is the default."""


class Dialect(NamedTuple):
    """How a version of Python writes values, names and f-strings."""

    python: tuple[int, int]
    pads_formats: bool = False
    """Whether a format that ends with an expression gets an empty text (python/cpython#110309)."""
    is_native: bool = False
    """Whether everything stays as this interpreter has it."""

    def text_of(self, value: Any) -> str:
        """Returns the ``repr`` of a value."""
        if self == STANDARD and isinstance(value, int) and type(value).__module__ == "calendar":
            value = int(value)  # days of the week are an enum since Python 3.12
        text = repr(value)
        return text if self.is_native else CHARACTER.sub(self._spelled, text)

    def _spelled(self, found: re.Match[str]) -> str:
        written = found[0]
        character = chr(int(written[2:], 16)) if written[2:] else written
        since = _first_versions().get(character)
        if since is None:
            return written
        return character if since <= self.python else ascii(character)[1:-1]

    def name_of(self, named: Any) -> str:
        """Returns the name of a class or function of another package."""
        if named is re.error:
            return "error" if self.python < (3, 13) else "PatternError"
        if named is re.match:
            return "match" if self.python < (3, 15) else "prefixmatch"
        return str(named.__qualname__)

    def fields_of(self, node: ast.AST) -> list[tuple[str, Any]]:
        """Returns the fields of a node of the syntax, without those that have their default."""
        given = [(name, value) for name, value in ast.iter_fields(node) if value is not None and value != []]
        if self.is_native:
            return given
        given = [(name, value) for name, value in given if value or name in MAY_BE_FALSE]
        is_import = isinstance(node, ast.Import | ast.ImportFrom)
        return [*given, ("is_lazy", 0)] if is_import and self.python >= (3, 15) else given

    def format_of(self, spec: ast.expr) -> ast.expr:
        """Returns the syntax of a format, which follows the colon in a field of an f-string."""
        if self.is_native:
            return spec
        parts: list[ast.expr] = []
        for part in spec.values if isinstance(spec, ast.JoinedStr) else [spec]:
            match parts[-1:], part:
                case _, ast.Constant(value=""):
                    pass
                case [ast.Constant(value=str(before))], ast.Constant(value=str(text)):
                    parts[-1] = ast.Constant(before + text)
                case _:
                    parts.append(part)
        if self.pads_formats and parts and isinstance(parts[-1], ast.FormattedValue):
            parts.append(ast.Constant(""))
        return ast.JoinedStr(parts)


STANDARD = Dialect((3, 11))
"""The dialect in which servers write forms."""
EARLIER = (
    Dialect(sys.version_info[:2], is_native=True),
    Dialect((3, 12), pads_formats=True),
    *map(Dialect, NEW_CHARACTERS),
)
"""The other dialects in which a stored form may be."""


@cache
def _first_versions() -> dict[str, tuple[int, int]]:
    """Returns the version of Python that first prints each of NEW_CHARACTERS."""
    found: dict[str, tuple[int, int]] = {}
    for python, ranges in NEW_CHARACTERS.items():
        for each in ranges.split():
            first, _, last = each.partition("-")
            found |= dict.fromkeys(map(chr, range(int(first, 16), int(last or first, 16) + 1)), python)
    return found
