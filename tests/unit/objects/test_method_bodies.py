"""A generated method body leaves the state of plain Python, or fails, or meets a difference that the manual lists."""

import re
from pathlib import Path

import pytest

from tests.support.forms import short_or_long
from tests.unit.objects.method_bodies import EQUAL, LISTED, REFUSED, body_of, text_of, verdict

RULES = Path(__file__).parents[3] / "docs/reference/objects.md"


@pytest.mark.slow
def test_no_change_is_lost_in_silence():
    for seed in range(short_or_long(1_500, 5_000)):
        (kind, detail), body = verdict(seed), text_of(*body_of(seed))
        if kind == LISTED:
            assert detail in RULES.read_text(encoding="utf-8")
        elif kind == REFUSED and "a set of the state on the right" in detail:
            assert re.search(r" [-|&^]=? (x|y|self\.(?!\w+\.keys))", body), f"seed {seed}: {body}"
        elif kind == REFUSED and "order.totals" in body:
            assert "two keys" in detail, seed
        elif kind == REFUSED:
            assert re.search(r"self\S+ = (x|y|self)", body), f"seed {seed} stores no alias: {body}"
            assert re.search("two places|changed after", detail), seed
        else:
            assert kind == EQUAL, f"seed {seed}: {body}"
