"""Runs the examples of docs/reference/checker.md in order, in an empty directory."""

import json

from click.testing import CliRunner

from paxos_rsm.checker import check, draw_html, read_history
from paxos_rsm.checker.history import operation_from_json
from paxos_rsm.checker.models import Register
from paxos_rsm.cli.app import cli
from tests.manual import blocks


def test_the_examples(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    names = {"__name__": "example"}
    for _, language, text in blocks("docs/reference/checker.md"):
        if language == "python":
            exec(text, names)
        elif language == "json":
            document = json.loads(text)
            assert operation_from_json(document) in names["recorder"].operations
        else:
            command, output = text.removeprefix("$ paxos-rsm ").split("\n", 1)
            result = CliRunner().invoke(cli, command.split(), prog_name="paxos-rsm")
            assert result.exit_code == 1
            assert result.stdout.startswith(output)
    assert "fits nowhere" in (tmp_path / "greeting.html").read_text(encoding="utf-8")

    history = read_history("greeting.jsonl")
    result = check(history, Register)
    assert [op.process for op in result.unplaced] == ["cat"]
    assert [op.process for op in result.prefix] == ["ann", "bob", "ann"]
    assert "fits nowhere" in draw_html(history, result, model=Register)
