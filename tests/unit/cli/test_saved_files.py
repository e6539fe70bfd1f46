"""Input as the editors of Windows and macOS save it gives the same result, or a message that names the cause."""

import pytest

from paxos_rsm.checker import read_history
from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.files import read_json_text
from paxos_rsm.errors import HistoryError
from tests.unit.cli.helpers import refused, run, values
from tests.unit.saved_files import LONE_CR, READABLE, UNREADABLE

IMPORTS = {
    "keys.json": '{\n"a": "café",\n"b": "2"\n}\n',
    "keys.yaml": '# keys\na: "café"\nb: "2"\n',
    "keys.toml": '# keys\na = "café"\nb = "2"\n',
    "keys.env": '# keys\na="café"\nb="2"\n',
}
STORED = {b"a": "café".encode(), b"b": b"2"}
SCRIPTS = {"shell": 'put a "café"\nput b 2\n', "txn": '\nput a "café"\nput b 2\n\n\n'}
HISTORY = '{"process": "ann", "op": "write", "input": "café", "call": 1, "return": 2, "status": "ok"}\n'


def saved(folder, name, data):
    (folder / name).write_bytes(data)
    return folder / name


@pytest.mark.parametrize("name", IMPORTS)
@pytest.mark.parametrize("save", [*READABLE, LONE_CR])
def test_an_import_ignores_a_mark_and_line_endings(server, tmp_path, name, save):
    assert run("import", str(saved(tmp_path, name, save(IMPORTS[name])))).exit_code == 0
    assert values(server) == STORED


@pytest.mark.parametrize("name", IMPORTS)
@pytest.mark.parametrize(("save", "word"), UNREADABLE)
def test_an_import_refuses_other_encodings(server, tmp_path, name, save, word):
    assert word in refused("import", str(saved(tmp_path, name, save(IMPORTS[name]))), code=3)
    assert not values(server)


@pytest.mark.parametrize("name", IMPORTS)
def test_an_import_refuses_curly_quotes_unless_straight_ones_surround_them(server, tmp_path, name):
    file = saved(tmp_path, name, IMPORTS[name].replace('"café"', "“café”").encode())
    assert "“" in refused("import", str(file), code=3)
    assert not values(server)
    file.write_bytes(IMPORTS[name].replace("café", "“café”").encode())
    assert run("import", str(file)).exit_code == 0
    assert values(server)[b"a"] == "“café”".encode()


@pytest.mark.parametrize(("save", "word"), UNREADABLE)
def test_dumps_and_histories_in_other_encodings_are_refused(tmp_path, save, word):
    file = saved(tmp_path, "file", save(HISTORY))
    with pytest.raises(Failure, match=word):
        read_json_text(file)
    with pytest.raises(HistoryError, match=word):
        read_history(file)


@pytest.mark.parametrize("save", [*READABLE, LONE_CR])
def test_a_history_ignores_a_mark_and_line_endings(tmp_path, save):
    assert read_history(saved(tmp_path, "file", save(HISTORY * 2))) == read_history([HISTORY] * 2)


@pytest.mark.parametrize("command", SCRIPTS)
@pytest.mark.parametrize("save", READABLE)
def test_a_script_ignores_a_mark_and_crlf(server, command, save):
    assert run(command, stdin=save(SCRIPTS[command])).exit_code == 0
    assert values(server) == STORED


@pytest.mark.parametrize("command", SCRIPTS)
@pytest.mark.parametrize(("save", "word"), [*UNREADABLE, (*LONE_CR.values, "lone CR")])
def test_a_script_in_another_encoding_is_refused(server, command, save, word):
    assert word in refused(command, stdin=save(SCRIPTS[command]), code=3)
    assert not values(server)


def test_a_transaction_takes_a_no_break_space_between_words_for_a_space(server):
    assert run("txn", stdin=SCRIPTS["txn"].replace(" ", "\xa0").encode()).exit_code == 0
    assert values(server) == STORED


@pytest.mark.parametrize(
    ("command", "typed", "word"),
    [
        ("shell", "“café”", "curly quote"),
        ("txn", "“café”", "curly quote"),
        ("shell", '\xa0"café"', "no-break space"),
    ],
)
def test_a_script_refuses_a_character_that_only_looks_like_a_quote_or_a_space(server, command, typed, word):
    script = SCRIPTS[command].replace('"café"', typed)
    result = run(command, stdin=script.encode())
    assert result.exit_code != 0
    assert word in result.stderr
    assert b"a" not in values(server)
    assert run(command, stdin=SCRIPTS[command].replace("café", "“a\xa0b”").encode()).exit_code == 0
    assert values(server)[b"a"] == "“a\xa0b”".encode()


@pytest.mark.parametrize(("save", "word"), UNREADABLE)
def test_a_password_in_another_encoding_is_refused(server, save, word):
    assert word in refused("user", "add", "ann", stdin=save("sécret\n"), code=3)


@pytest.mark.parametrize(
    ("name", "data", "word"), [("f.xlsx", b"PK\3\4\0\0", "binary"), ("f.yaml.txt", b"a: 1\n", "suffix")]
)
def test_an_import_of_an_unknown_format_names_the_cause(server, tmp_path, name, data, word):
    assert word in refused("import", str(saved(tmp_path, name, data)), code=3)
