"""``paxos-rsm import`` with YAML and TOML files."""

import pytest

from tests.unit.cli.helpers import refused, run, shown, stored


def imported(file_format, text):
    shown("import", "-", "--flatten", "--format", file_format, stdin=text)
    return shown("export", "")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_the_extension_chooses_the_format_and_json_fits_any(server, tmp_path, encoding):
    files = {"a.yaml": "k: é", "a.YML": "---\r\nk: é\r\n---", "a.toml": "k = 'é'", "b.toml": '{"k": "é"}'}
    for name, text in files.items():
        (tmp_path / name).write_bytes(f"{text}\r\n".encode(encoding))
        assert run("import", str(tmp_path / name), "--prefix", name).exit_code == 0
    assert shown("export", "") == {f"{name}k": "é" for name in files}
    assert "invalid TOML" in refused("import", str(tmp_path / "a.yaml"), "--format", "toml", code=3)


def test_yaml_scalars_keep_their_spelling(server):
    words = "no", "True", "010", "0x1F", "1.10", "1_000", "12:30", ".inf", "2024-02-30", "=", "1\xa0m"
    text = (
        "".join(f"{word}: {word}\n" for word in words) + "null: 'null'\nlist: [1.10, 010, no, true, '1', ~]"
    )
    expected = {word: word for word in (*words, "null")} | {"list": '[1.10,"010","no",true,"1",null]'}
    assert imported("yaml", text) == expected


def test_a_spelling_that_json_lacks_is_a_string_in_a_list(server):
    assert imported("yaml", "l: [True, true, 010, 10]") == {"l": '["True",true,"010",10]'}


def test_a_number_with_an_exponent_stays_a_number_in_a_list(server):
    text = "l: [1e-3, -2.5E3, &n 1e5, *n, {1e2: 1e2}, '1e5', !!str 1e5, 1e5x, 01e5]"
    assert imported("yaml", text) == {"l": '[1e-3,-2.5E3,1e5,1e5,{"1e2":1e2},"1e5","1e5","1e5x","01e5"]'}


def test_explicit_keys_and_earlier_merges_win(server):
    text = "a: &a {x: a, y: a}\nb: &b {y: b, z: b, w: b}\nc: {x: c, <<: [*a, *b], w: c}"
    found = imported("yaml", text)
    assert [found[f"c/{name}"] for name in "xyzw"] == ["c", "a", "b", "c"]


def test_toml_integers_become_decimal_and_dates_iso(server):
    text = (
        "n = 0x1_0\nf = 1.10\nat = 2024-01-02 03:04:05Z\n[t]\non = true\nlist = [+1_0.5, 2024-01-02, {a = 1}]"
    )
    assert imported("toml", text) == {
        "n": "16",
        "f": "1.10",
        "at": "2024-01-02T03:04:05+00:00",
        "t/on": "true",
        "t/list": '[10.5,"2024-01-02",{"a":1}]',
    }


@pytest.mark.slow
def test_an_invalid_file_is_refused_with_its_cause(server):
    doublings = "".join(f"a{level + 1}: &a{level + 1} [*a{level}, *a{level}]\n" for level in range(40))
    yaml = {
        **dict.fromkeys(("a:", "a: ~", "a: #fff"), "null"),
        **dict.fromkeys(("a: !secret x", "!key a: x", "a: !!python/name:os.getcwd", "a: !!str [x]"), "tag"),
        **dict.fromkeys(("a: 1\na: 2", "<<: {a: 1, a: 2}", "<<: {a: 1}\n<<: {a: 2}"), "duplicate"),
        **dict.fromkeys(("A=1", "- a", "# a comment"), "JSON, YAML and TOML"),
        **dict.fromkeys(("a: \x07", 'a: "\\UFFFFFFFF"', 'a: "\\U00110000"', "a: *b"), "invalid YAML"),
        "a: 1\n---\nb: 2": "2 documents",
        "a:\n\tb: 1": "line 2",
        **dict.fromkeys(("a:\t1", "é: 1\t# why", "a: b\tc", "a: 1\r\n\t\r\nb: 2", "a: |\t\n b"), "has a tab"),
        "a: {{ name }}": "template",
        **dict.fromkeys(
            ("a:\n b:\xa0x", "a: 1\n\xa0b: 2", "a:\xa01\nb: 2", "a: 1\xa0# why"), "no-break space"
        ),
        "<<: 1": "mapping",
        "a: &a [*a]": "nested",
        "a: {b: 1}": "--flatten",
        "a: " + "é" * 2**19: "1 MiB",
        f"a0: &a0 {'x' * 1000}\n{doublings}": "aliases",
    }
    toml = {"a = 1\na = 2\n": "line 2", "a = " + "[" * 5000: "nested"}
    other = dict.fromkeys(("A=1", "<a/>", b"PK\x03\x04\xff"), "JSON, YAML and TOML")
    for file_format, cases in {"yaml": yaml, "toml": toml, "json": other}.items():
        for text, words in cases.items():
            assert words in refused("import", "-", "--format", file_format, stdin=text, code=3), text[:80]
    assert not stored(server)
