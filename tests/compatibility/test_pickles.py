"""Results that earlier releases have pickled still load."""

import pickle
from dataclasses import MISSING, fields
from pathlib import Path

import pytest

from tests.compatibility.pickles import result_classes

RECORDED = sorted(Path(__file__).parent.glob("*/results.pickle"))


@pytest.mark.parametrize("path", RECORDED, ids=lambda path: path.parent.name)
def test_each_field_has_its_pickled_value_or_its_default(path):
    results = pickle.loads(path.read_bytes())  # noqa: S301
    assert {"TxnResult", "WatchEvent", "Member", "Samples"} <= {type(each).__name__ for each, _ in results}
    for result, names in results:
        assert type(result) in result_classes()
        assert result == type(result)(**{name: name for name in names})


@pytest.mark.parametrize("cls", [each for each in result_classes() if hasattr(each, "__setstate__")])
def test_missing_fields_get_their_defaults(cls):
    required = [field.name for field in fields(cls) if field.default is MISSING]
    loaded = object.__new__(cls)
    loaded.__setstate__(required)
    assert loaded == cls(*required)
