"""The suffix chooses the format of a file of settings, and no editor's habit makes the server misread it."""

import pytest

from paxos_rsm.config import ServerConfig, load_config
from paxos_rsm.errors import ConfigError
from tests.unit.saved_files import LONE_CR, READABLE, UNREADABLE

TOML = '# The “first” one\nname = "n1"\ndata-dir = "/srv/café"\n'
YAML = '# The “first” one\nname: "n1"\ndata-dir: "/srv/café"\n'
VARIABLES = '# The “first” one\nPAXOS_RSM_NAME="n1"\nETCD_DATA_DIR="/srv/café"\n'
FILES = {"n1.toml": TOML, "etcd.conf.yml": YAML, "n1.env": VARIABLES}
WANTED = ServerConfig("n1", "/srv/café")


@pytest.fixture
def load(tmp_path):
    def loaded(name, data):
        (tmp_path / name).write_bytes(data)
        return load_config({}, {}, tmp_path / name, warn=pytest.fail)

    return loaded


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("save", [*READABLE, LONE_CR])
def test_a_mark_and_line_endings_change_nothing(load, name, save):
    assert load(name, save(FILES[name])) == WANTED


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize(("save", "word"), UNREADABLE)
def test_other_encodings_are_refused(load, name, save, word):
    with pytest.raises(ConfigError, match=word):
        load(name, save(FILES[name]))


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize(
    ("plain", "typed", "word"),
    [
        ('"/srv/café"', "“/srv/café”", "line 3 .* curly quote"),
        ('"/srv/café"', "„/srv/café“", "line 3 .* curly quote"),
        ('"n1"', '\xa0"n1"', "line 2 .* no-break space"),
        ('"n1"\n', '"n1"\n\xa0', "line 3 .* no-break space"),
        ('"n1"\n', '"n1"\n\ufeff', "line 3 .*FEFF"),
    ],
)
def test_a_character_that_only_looks_like_a_quote_or_a_space_is_refused(load, name, plain, typed, word):
    with pytest.raises(ConfigError, match=word):
        load(name, FILES[name].replace(plain, typed).encode())


@pytest.mark.parametrize(
    "name", ["etcd", "paxos-rsm-keys", ".env", "N1.ENV", "etcd.conf", "paxos-rsm.default"]
)
def test_the_usual_names_of_files_with_variables(load, name):
    assert load(name, VARIABLES.encode()) == WANTED


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("suffix", [".txt", ".rtf"])
def test_a_suffix_that_an_editor_has_added_is_named(load, name, suffix):
    with pytest.raises(ConfigError, match=f"unknown suffix {suffix}"):
        load(name + suffix, FILES[name].encode())


@pytest.mark.parametrize(
    ("name", "text", "word"),
    [
        ("n1", TOML, "suffix"),
        ("n1.conf", 'name="n1"', "suffix"),
        ("etcd.conf", YAML, "suffix"),
        ("etcd", '{"name":"n1"}', "suffix"),
        ("n1.yaml", TOML, "no settings"),
        ("n1.yaml", VARIABLES, "no settings"),
        ("n1.toml", YAML, "not a TOML file"),
        ("n1.env", "PAXOS_RSM_CONFIG_FILE=more.env", "suffix"),
    ],
)
def test_a_format_under_the_suffix_of_another_is_refused(load, name, text, word):
    with pytest.raises(ConfigError, match=word):
        load(name, text.encode())
