"""Values in etcd's words. tests/unit/config/test_config.py has the conversions of each type."""

from operator import attrgetter

import pytest

from paxos_rsm.config import load_config
from paxos_rsm.config.checks import auth_token_options, parse_initial_cluster
from paxos_rsm.config.definitions import OPTIONS, ServerConfig
from paxos_rsm.config.values import checked, is_unset
from paxos_rsm.errors import ConfigError


@pytest.mark.parametrize(
    ("field", "theirs", "ours"),
    [("log_level", "WARN", "warning"), ("log_level", "fatal", "error"), ("log_format", "console", "text")],
)
def test_words_of_etcd_become_ours(field, theirs, ours):
    assert getattr(load_config({field: theirs}, {}), field) == ours


def test_only_empty_values_are_unset():
    assert all(map(is_unset, [None, (), "", " '' "]))
    assert not any(map(is_unset, [0, False, "0", []]))


@pytest.mark.parametrize("form", ["{0},{1},", ",{0},{1}", "{0},,{1}", " {0} , ,{1},\n", '"{0}","{1}",'])
@pytest.mark.parametrize(
    ("field", "entries", "parsed"),
    [
        ("initial_cluster", ("default=http://127.0.0.1:2380", "n2=http://b:1"), attrgetter("members")),
        ("peer_dial_urls", ("n2=http://c:1", "n3=http://d:1"), attrgetter("peer_dial")),
        (
            "listen_client_urls",
            ("http://127.0.0.1:1", "http://127.0.0.1:2"),
            attrgetter("listen_client_urls"),
        ),
        ("cors", ("http://a", "http://b"), attrgetter("cors")),
    ],
)
def test_empty_entries_of_a_list_are_skipped(field, entries, parsed, form):
    def read(text):
        return parsed(ServerConfig(**{field: checked(option, text, field)}))

    (option,) = [each for each in OPTIONS if each.field == field]
    assert read(form.format(*entries)) == read(",".join(entries))


def test_a_single_member_with_a_comma_may_use_port_0():
    assert parse_initial_cluster("n1=http://a:0,") == {"n1": "http://a:0"}


def test_a_list_of_only_commas_does_not_found_a_cluster_of_one():
    with pytest.raises(ConfigError, match="no member"):
        load_config({"initial_cluster": " , "}, {})


def test_empty_options_of_a_token_are_skipped():
    assert auth_token_options("jwt,,sign-method=HS256,") == ("jwt", {"sign-method": "HS256"})
