"""The table of ``examples/on_disk.py``, and what ``simulate`` says about machines that misuse a file."""

import pytest

from examples.counter import Counter
from examples.on_disk import Table
from paxos_rsm.machines.base import Position
from paxos_rsm.testing import SimulationFailed, simulate

AT = Position(1, 0)


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("ON_DISK_CACHE", str(tmp_path))
    monkeypatch.setattr("examples.on_disk.SLICE_BYTES", 10)


def test_an_instance_reuses_the_file_of_a_killed_one_but_not_of_a_live_one(tmp_path):
    (tmp_path / "0").mkdir()
    (tmp_path / "0/table.db").write_bytes(b"torn")
    one = Table()
    one.apply(b"a=1", AT)
    other = Table()
    assert (one.query(b"a"), other.query(b"a")) == (b"1", b"")
    assert len(list(tmp_path.glob("*/table.db"))) == 2
    del one, other
    assert not list(tmp_path.glob("*/table.db"))


def test_with_a_read_only_working_directory_the_cache_is_a_private_temporary_folder(tmp_path, monkeypatch):
    monkeypatch.delenv("ON_DISK_CACHE")
    monkeypatch.setattr("examples.on_disk.SHARED_TMP", tmp_path)
    monkeypatch.setattr("os.access", lambda *_: False)
    table = Table()
    assert table.apply(b"a=1", AT) == b"ok"
    assert list(tmp_path.glob("on_disk.cache-*/0/table.db"))
    monkeypatch.setattr("os.getuid", lambda: 54321)
    with pytest.raises(PermissionError, match="another user"):
        Table()


@pytest.mark.parametrize("keys", [b"", b"a", b"abc"])
def test_a_snapshot_outlasts_commands_and_a_restore(keys):
    table, other = Table(), Table()
    for key in keys:
        table.apply(b"%c=old" % key, AT)
    digest, view = table.digest(), table.snapshot()
    table.restore(other.snapshot())
    table.apply(b"c=new", AT)
    other.restore(view)
    assert other.digest() == digest != table.digest()
    assert all(other.query(b"%c" % key) == b"old" for key in keys)


@pytest.mark.slow
def test_the_table_passes_the_simulation():
    simulate(Table, lambda rnd: b"%d=%s" % (rnd.randrange(9), rnd.randbytes(3)), seeds=1, hash_seeds=())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mode", "check", "cause"),
    [("a", "not deterministic", "inherited"), ("w", "machines share state", "file")],
)
def test_simulate_names_a_file_that_is_inherited_or_shared(tmp_path, mode, check, cause):
    file = tmp_path / "total"

    class InFile(Counter):
        total = property(lambda _: int(file.read_text() or 0), lambda _, total: file.write_text(str(total)))

        def __init__(self):
            file.open(mode).close()

    with pytest.raises(SimulationFailed, match=rf"\b{cause}\b") as failed:
        simulate(InFile, lambda rnd: b"1", seeds=1, events=100, hash_seeds=())
    assert failed.value.check == check
