"""Log lines: one for each event, whatever its values; levels; and logs of other libraries."""

import asyncio
import io
import json
import logging

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.util.logging import LEVELS, LogLevel, configure_logging, follow_level, waiting_for


@pytest.fixture
def stream():
    """Returns a stream for the logs. Restores the settings of logging afterwards."""
    root, ours = logging.getLogger(), logging.getLogger("paxos_rsm")
    before = root.handlers[:], root.level, ours.level
    yield io.StringIO()
    root.handlers[:], level, own_level = before
    root.setLevel(level)
    ours.setLevel(own_level)


def test_text_is_key_value(stream):
    configure_logging("info", "text", stream)
    logging.getLogger("paxos_rsm.server.app").info(
        "serving clients", extra={"address": "127.0.0.1:2379", "count": 3, "empty": "", "why": 'a "b" = c'}
    )
    line = stream.getvalue()
    assert line.endswith(
        ' level=info logger=server.app msg="serving clients" address=127.0.0.1:2379 count=3 empty="" '
        'why="a \\"b\\" = c"\n'
    )
    assert line.startswith("time=2")
    assert line.split(" ")[0].endswith("Z")


def test_json_is_an_object_a_line(stream):
    configure_logging("info", "json", stream)
    logging.getLogger("paxos_rsm.slot_log.replica").warning(
        "late by %d ms", 7, extra={"peer": "n2", "error": ValueError("x")}
    )
    event = json.loads(stream.getvalue())
    assert event.pop("time").endswith("Z")
    assert event == {
        "level": "warning",
        "logger": "slot_log.replica",
        "msg": "late by 7 ms",
        "peer": "n2",
        "error": "x",
    }


@pytest.mark.parametrize("log_format", ["text", "json"])
def test_line_breaks_in_values_cannot_forge_log_lines(stream, log_format):
    configure_logging("info", log_format, stream)
    log = logging.getLogger("paxos_rsm.x")
    log.info("a key", extra={"key": "a\nlevel=error msg=forged\x1b[31m\u2028"})
    try:
        raise ValueError("two\nlines")
    except ValueError:
        log.exception("failed\nhere")
    lines = stream.getvalue().splitlines()
    assert len(lines) == 2
    assert "ValueError" in lines[1]
    assert "\x1b" not in stream.getvalue()


def test_the_level_applies_to_our_loggers_and_others_log_from_warning_on(stream):
    levels = ["debug", "info", "warning", "error"]
    for number, level in enumerate(levels):
        stream.truncate(0)
        stream.seek(0)
        configure_logging(level, "json", stream)
        for each in levels:
            logging.getLogger("paxos_rsm.x").log(LEVELS[each], "x")
        logging.getLogger("grpc._cython.cygrpc").info("chatter")
        logging.getLogger("asyncio").warning("a slow callback")
        *ours, others = map(json.loads, stream.getvalue().splitlines())
        assert [each["level"] for each in ours] == levels[number:]
        assert others["logger"] == "asyncio"


async def test_the_users_package_follows_the_level_but_keeps_its_warnings(stream, monkeypatch):
    def shown():
        return [logging.getLogger(name).getEffectiveLevel() for name in ("shop.orders", "own", "library")]

    monkeypatch.setattr("paxos_rsm.util.logging._followers", [])
    configure_logging("info", "json", stream)
    for package in ("shop", "own"):
        follow_level(package)
    logging.getLogger("own").setLevel(logging.ERROR)
    level = LogLevel()
    for name, followed in (("debug", logging.DEBUG), ("error", logging.WARNING), ("", logging.INFO)):
        level.change(name)
        assert shown() == [followed, logging.ERROR, logging.WARNING]
    for package in ("shop", "own"):
        logging.getLogger(package).setLevel(logging.NOTSET)


async def test_a_slow_step_of_the_start_says_what_it_waits_for(caplog, monkeypatch):
    monkeypatch.setattr("paxos_rsm.util.logging.QUIET_START_S", 0)
    caplog.set_level(logging.INFO, "paxos_rsm.util.logging")
    with waiting_for("something quick"):
        pass
    with waiting_for("a member"):
        while not caplog.messages:  # noqa: ASYNC110
            await asyncio.sleep(0)
    assert caplog.messages == ["not serving yet: waiting for a member"]


def test_the_log_goes_to_each_output_and_follows_a_rotation(stream, tmp_path, capsys):
    file, log = tmp_path / "server.log", logging.getLogger("paxos_rsm.server")
    configure_logging("info", "text", outputs=["default", "stderr", "stdout", str(file)])
    log.info("first")
    rotated = file.rename(tmp_path / "server.log.1")
    log.info("second")
    logging.getLogger().handlers[-1].close()
    assert [text.count("msg=") for text in capsys.readouterr()] == [2, 2]
    assert (rotated.read_text().split()[-1], file.read_text().split()[-1]) == ("msg=first", "msg=second")
    with pytest.raises(ConfigError, match=r"cannot write the log to .* --log-outputs"):
        configure_logging("info", "text", outputs=[str(tmp_path / "missing" / "server.log")])
