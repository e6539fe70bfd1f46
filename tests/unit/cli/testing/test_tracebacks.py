import inspect
import logging
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from paxos_rsm.cli.testing.tracebacks import Tracebacks
from paxos_rsm.util.logging import Formatter, fields_text
from paxos_rsm.util.printable import printable


def line_of(as_json, fail):
    try:
        fail()
    except Exception as error:
        caught = type(error), error, error.__traceback__
    record = logging.LogRecord("a", logging.ERROR, "", 0, 'a "method" failed', (), caught)
    return Formatter(as_json=as_json).format(record) + "\n"


def look_up(name):
    raise LookupError(name)


@pytest.mark.parametrize("as_json", [False, True])
def test_each_place_is_printed_once_without_our_frames_or_control_characters(tmp_path, capsys, as_json):
    servers = [SimpleNamespace(log_path=Path(tmp_path, f"n{number}.log")) for number in (1, 2)]
    servers[0].log_path.write_text(line_of(as_json, lambda: 1 / 0))  # from an earlier start
    tracebacks = Tracebacks(servers)
    tracebacks.has_headings = True
    for name in ("é\x1b[2J", "another\nName: text"):
        line = line_of(as_json, lambda name=name: look_up(name))
        for server in servers:
            for part in (line[:-9], line[-9:]):
                with server.log_path.open("a", encoding="utf-8") as log:
                    log.write(part)
                tracebacks.print_new()
    printed = capsys.readouterr().err
    assert printed.count("Traceback") == 1
    assert printed.startswith('n1: a "method" failed\n  Traceback')
    assert "\n  LookupError: é\\x1b[2J\n" in printed

    with servers[1].log_path.open("a", encoding="utf-8") as log:
        log.write(line_of(as_json, lambda: printable(None)))
    tracebacks.print_new()
    printed = capsys.readouterr().err
    assert "printable(None)" in printed
    assert "printable.py" not in printed


def test_an_error_without_a_frame_of_the_user_is_printed(tmp_path, capsys):
    tracebacks, log = Tracebacks([SimpleNamespace(log_path=tmp_path / "n1.log")]), tmp_path / "n1.log"
    errors = [f"TypeError: {name} must return Entry" for name in ("Add", "Get", "Add")]
    frame = f'  File "{inspect.getfile(Tracebacks)}", line 1, in a\n    raise\n'
    log.write_text(
        "".join(fields_text({"msg": "it failed", "traceback": frame + each}) + "\n" for each in errors)
    )
    tracebacks.print_new()
    assert re.findall("TypeError.*", capsys.readouterr().err) == errors[:2]
