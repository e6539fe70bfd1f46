"""``paxos-rsm import`` with .env files."""

import sys

import pytest

from tests.unit.cli.helpers import refused, run, shown, stored


def imported(text, *flags):
    shown("import", "-", "--format", "env", *flags, stdin=text)
    return shown("export", "")


@pytest.mark.slow
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_the_name_chooses_the_format_and_other_formats_keep_theirs(server, tmp_path, encoding):
    files = {
        **dict.fromkeys((".env", "prod.env", "A.ENV", ".env.production", "app.env.example"), "k=é"),
        **dict.fromkeys((".env.json", "json.env", ".env.local"), '{"k": "é"}'),
        "app.env.yaml": "k: é",
        ".env.toml": r'k = "\u00e9"',
    }
    for name, text in files.items():
        (tmp_path / name).write_bytes(f"{text}\r\n".encode(encoding))
        assert run("import", str(tmp_path / name), "--prefix", name).exit_code == 0
    assert shown("export", "") == {f"{name}k": "é" for name in files}


@pytest.mark.parametrize("name", [".env.json", ".envrc", "env", ".env.d/settings"])
def test_a_similar_name_is_not_read_as_env(server, tmp_path, name):
    (tmp_path / name).parent.mkdir(exist_ok=True)
    (tmp_path / name).write_text("A=1")
    assert "JSON" in refused("import", str(tmp_path / name), code=3)


@pytest.mark.slow
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_quotes_and_comments_are_read_and_variables_are_not_expanded(server, monkeypatch, end):
    monkeypatch.setenv("OUTER", "leaked")
    text = (
        '# top\n\nexport A = 010 # why\nB=\'x # y\'\nC="1\n2\\n3"\nD=\nE=${A}$OUTER\nF="${OUTER:-x}"\nG=null'
    )
    expected = {"A": "010", "B": "x # y", "C": "1\n2\n3", "D": "", "E": "${A}$OUTER", "F": "${OUTER:-x}"}
    assert imported(text.replace("\n", end)) == expected | {"G": "null"}


def test_flatten_changes_nothing_and_json_values_are_strings(server):
    text = 'a.b=80\nc={"d": true}'
    assert imported(text, "--flatten") == {"a.b": "80", "c": '{"d": true}'}
    assert imported(text, "--json-values") == {"a.b": '"80"', "c": r'"{\"d\": true}"'}


def test_an_invalid_file_is_refused_with_its_line_and_without_its_values(server):
    cases = {
        'A=1\r\n\r\n \r\nB="secret\r\nC=3': "line 4 is not",
        'A="1\n2"\nB="secret" x': "line 3 is not",
        "A=1\nB: secret": "line 2 is not",
        "A=1\n\nsecret": "line 3 has no '='",
        "A=1\n\ufeffB=secret": "line 2 has an invalid name",
        '{"a":"secret=1",}': "line 1 has an invalid name",
        "A=secret\n\nA=2": "'A' in lines 1 and 3",
        "A=" + "é" * 2**19: "1 MiB",
        b"A=secret\xe9": "UTF-8",
    }
    for text, words in cases.items():
        message = refused("import", "-", "--format", "env", "--skip-null", stdin=text, code=3)
        assert words in message, text[:80]
        assert "secret" not in message
    assert not stored(server)


def test_only_env_syntax_needs_the_extra(server, monkeypatch):
    monkeypatch.delitem(sys.modules, "paxos_rsm.cli.data.env_files", raising=False)
    monkeypatch.setitem(sys.modules, "dotenv.parser", None)
    assert "a .env file needs the package" in refused("import", "-", "--format", "env", stdin="A=1", code=1)
    assert imported('{"A": "1"}') == {"A": "1"}
