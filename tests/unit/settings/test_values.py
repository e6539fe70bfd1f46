"""Values in etcd's words. tests/unit/test_config.py has the conversions of each type."""

import pytest

from paxos_rsm.config import load_config
from paxos_rsm.settings.values import is_unset


@pytest.mark.parametrize(
    ("field", "theirs", "ours"),
    [("log_level", "WARN", "warning"), ("log_level", "fatal", "error"), ("log_format", "console", "text")],
)
def test_words_of_etcd_become_ours(field, theirs, ours):
    assert getattr(load_config({field: theirs}, {}), field) == ours


def test_only_empty_values_are_unset():
    assert all(map(is_unset, [None, (), "", " '' "]))
    assert not any(map(is_unset, [0, False, "0", []]))
