"""``paxos-rsm dev`` runs real tasks, and repeats none that has ended."""

from tests.integration.cli.dev_session import dev_session
from tests.manual import ROOT

SEND = "        Path(path).write_text(call.id)\n"
HANG = "        print('hangs'); __import__('time').sleep(999)\n"


def test_attempts_are_printed_and_survive_reloads(tmp_path):
    (tmp_path / "outbox.py").write_text((ROOT / "tests/support/outbox.py").read_text())
    with dev_session(tmp_path, "outbox:Outbox", PYTHONPATH=str(ROOT)) as dev:
        dev.until("serving")
        dev.call("/till.Till/Add", note="box/a")
        failures = dev.until("attempt 3 begins")
        assert "attempt 2 failed with FileNotFoundError(2, 'No such file or directory')" in failures
        assert failures.count("Traceback") == 1
        (tmp_path / "box").mkdir()
        dev.until('Outbox/book {"note":"sent"} -> done')
        (tmp_path / "box/a").unlink()

        dev.edit("outbox.py", SEND, HANG)
        dev.until("serving")
        dev.call("/till.Till/Add", note="box/b")
        dev.until("hangs")
        dev.edit("outbox.py", HANG, SEND)
        dev.until('{"path":"box/b"} -> attempt 2 done')
        dev.until('Outbox/book {"note":"sent"} -> done')
        assert dev.call("/till.Till/Get") == {"cents": 2}
        assert [each.name for each in (tmp_path / "box").iterdir()] == ["b"]
        assert "warning" not in dev.output()
