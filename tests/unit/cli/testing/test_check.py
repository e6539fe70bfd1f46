"""``paxos-rsm check history``: its exit codes, output and drawings."""

import json

import pytest

from paxos_rsm.checker import Operation, write_history
from paxos_rsm.checker.models import MODELS
from paxos_rsm.cli.testing.check import load_model
from tests.unit.cli.helpers import refused, run, shown

WRITE = Operation(1, "write", 7, "a", None, 0, 1)
READ = Operation(2, "read", 7, None, "a", 2, 3)
STALE = Operation(2, "read", 7, None, None, 2, 3)
PUT = Operation(1, "put", "a", "1", {"revision": 2}, 0, 1)


@pytest.fixture
def path(tmp_path):
    """The path for a history file."""
    return tmp_path / "h.jsonl"


def test_a_linearizable_history_exits_0_and_a_violation_exits_1(path, tmp_path):
    write_history([WRITE, READ], path)
    result = run("check", "history", str(path), "--model", "register")
    assert (result.exit_code, result.stderr) == (0, "")
    assert result.stdout.startswith("linearizable: ")
    assert "2 operations, 1 keys" in result.stdout

    # A stale read is reported and drawn.
    write_history([WRITE, STALE], path)
    page, drawing = tmp_path / "bad.html", tmp_path / "bad.svg"
    result = run(
        "check", "history", str(path), "--model", "register", "--html", str(page), "--svg", str(drawing)
    )
    assert (result.exit_code, result.stderr) == (1, "")
    assert "violation: key 7: read() → None by process 2" in result.stdout
    assert "✗" in result.stdout
    assert f"drawn to {page}" in result.stdout
    assert "h.jsonl" in page.read_text(encoding="utf-8")
    assert drawing.read_text(encoding="utf-8").startswith("<svg")

    # The same history from standard input, with the result as JSON.
    answer = shown("check", "history", "-", "--model", "register", stdin=path.read_bytes(), code=1)
    assert (answer["verdict"], answer["key"], answer["operations"]) == ("violation", "7", 2)
    assert [op["op"] for op in (*answer["unplaced"], *answer["prefix"])] == ["read", "write"]


def test_an_undecided_check_exits_4(path):
    """22 concurrent additions have too many subsets to try in 10 ms."""
    adds = [Operation(each, "add", "k", 1 << each, None, 0, 100 + each) for each in range(22)]
    write_history([*adds, Operation(99, "get", "k", None, -1, 0, 50)], path)
    result = run("check", "history", str(path), "--model", "counter", "--timeout", "10ms")
    assert result.exit_code == 4
    assert result.stdout.startswith("unknown: ")


def test_the_default_model_is_a_store_with_revisions(path):
    write_history([PUT], path)
    assert "a replay of all revisions" in run("check", "history", str(path)).stdout

    # No operation explains the revisions 2 to 4.
    path.write_text(path.read_text().replace('"revision":2', '"revision":5'))
    assert run("check", "history", str(path)).exit_code == 1
    assert run("check", "history", str(path), "--incomplete").exit_code == 4
    refused("check", "history", str(path), "--model", "register", "--incomplete")
    write_history([WRITE], path)
    message = refused("check", "history", str(path))
    assert "not an operation of a store with revisions" in message
    assert "(without --model, the model revisions is used)" in message


def test_the_key_to_draw_must_be_in_the_history(path, tmp_path):
    write_history([WRITE], path)
    line = ["check", "history", str(path), "--model", "register", "--html", str(tmp_path / "page"), "--key"]
    assert run(*line, "7").exit_code == 0
    assert "no operation has the key '8'" in refused(*line, "8")


POP = {"process": 1, "op": "pop", "call": 1, "return": 2, "status": "ok"}
FAILED = {**POP, "status": "fail"}


def test_unusable_input_is_refused_with_a_short_message(path):
    for content, model, words in (
        ("{}", "register", "line 1: 'process' is missing"),
        ("nonsense", "register", "line 1: not JSON"),
        ("", "reg", "'reg' is not a model: use register"),
        ("", "nowhere.to.be:Found", "ModuleNotFoundError"),
        ("", "paxos_rsm.checker:Operation", "TypeError"),
        ("", "builtins:dict", "is not a subclass of paxos_rsm.checker.Model"),
        (json.dumps(POP), "kv", "not an operation of the model kv"),
        (json.dumps({**POP, "return": 10**400}), "register", "line 1: the return is 1000"),
    ):
        path.write_text(content)
        message = refused("check", "history", str(path), "--model", model)
        assert words in message
        assert len(message) < 300


def test_a_model_is_loaded_by_its_name_or_import_path():
    for name, model in MODELS.items():
        assert isinstance(load_model(name), model)
    assert isinstance(load_model("paxos_rsm.checker.models:Lock"), MODELS["lock"])


def test_an_empty_or_failed_only_history_exits_4(path):
    for model in ("revisions", "register"):
        for content, reason in (
            ("\n\n", "the history is empty"),
            (json.dumps(FAILED), "every operation of the history failed"),
        ):
            path.write_text(content.replace("pop", "put"))
            result = run("check", "history", str(path), "--model", model)
            assert result.exit_code == 4
            assert result.stdout.startswith(f"unknown: {reason}: there is nothing to check")


def test_a_missing_directory_for_a_drawing_is_reported_before_the_check(path):
    path.write_text("nonsense")
    missing = path.parent / "nowhere"
    for option in ("--svg", "--html"):
        message = refused("check", "history", str(path), option, str(missing / "drawing"))
        assert f"the directory '{missing}' for 'drawing' does not exist" in message
