"""The replicated database of ``examples/sqlite.py``."""

import json

import pytest

from examples.sqlite import Database, sql
from paxos_rsm.machines.base import Position
from paxos_rsm.testing import simulate

INSERT = "insert into stock (item, count) values (?, ?)"
SCHEMA = "create table if not exists stock (id integer primary key autoincrement, item unique, count)"


def run(database, *statements):
    return json.loads(database.apply(sql(*((each,) for each in statements)), Position(1, 0)))


def restored(database):
    other = Database()
    other.restore(database.snapshot())
    return other


@pytest.fixture(params=["new", "restored"])
def database(request, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    database = Database()
    database.apply(sql((SCHEMA,), (INSERT, "bolt", 3)), Position(1, 0))
    yield restored(database) if request.param == "restored" else database
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("statements", "cause"),
    [
        ("update stock set count = random()", "random()"),
        ("create table t (a default (random())) | insert into t default values", "random()"),
        ("create table t (a default current_timestamp) | insert into t default values", "current_timestamp"),
        ("alter table stock add b check (b > random())", "random()"),
        ("update stock set count = DateTime('now')", "datetime()"),
        ("update stock set count = total_changes()", "total_changes()"),
        ("select last_insert_rowid()", "last_insert_rowid()"),
        ("pragma foreign_keys = off", "PRAGMA"),
        ("select * from pragma_data_version", "PRAGMA"),
        ("select count(*) from SQLITE_STMT", "SQLITE_STMT"),
        ("attach 'file.db' as other", "ATTACH"),
        ("vacuum into 'file.db'", "VACUUM"),
        ("create temp table t (a)", "temporary"),
        ("create table TEMP.t (a)", "temporary"),
        ("create temp view v as select 1", "temporary"),
        ("create temp trigger t after insert on stock begin select 1; end", "temporary"),
        ("create trigger temp.t after insert on stock begin select 1; end", "temporary"),
        ("commit", "transaction"),
        ("savepoint a | release a | nonsense", "syntax"),
        ("insert or rollback into stock (item) values ('bolt')", "UNIQUE"),
        ("insert or fail into stock (item) values ('nut'), ('bolt')", "UNIQUE"),
        (
            "create table t (a references stock deferrable initially deferred) | insert into t values (9)",
            "KEY",
        ),
    ],
)
def test_a_refused_command_changes_nothing(database, statements, cause):
    before = database.digest()
    answer = run(database, "update stock set count = 0", *statements.split("|"))
    assert cause.lower() in answer["error"].lower()
    assert database.digest() == before
    assert run(database, "update stock set count = count + 1 returning count") == {"rows": [[4]]}
    assert database.digest() != before


def test_malformed_requests_get_an_error(database):
    requests = [b"\xff", b"select\0", b"[", b"[1]", b"[[]]", b"[[1]]", b"[" * 9999, b"select 1; select 2"]
    for request in (*requests, *(sql(("select ?", each)) for each in (2**70, [], "\ud800"))):
        assert "error" in json.loads(database.apply(request, Position(1, 0)))


def test_queries_cannot_write_or_run_forever(database, monkeypatch):
    monkeypatch.setattr("examples.sqlite.QUERY_STEPS_MAX", 1000)
    counting = (
        "with recursive n (a) as (select 1 union all select a + 1 from n limit 5000) select max(a) from n"
    )
    assert b"readonly" in database.query(b"delete from stock")
    assert b"PRAGMA" in database.query(sql(("pragma query_only = off",), ("delete from stock",)))
    assert b"slow" in database.query(counting.encode())
    assert run(database, counting) == {"rows": [[5000]]}
    assert database.query(b"select item, x'ff' from stock, json_each('[1]')") == b'{"rows": [["bolt", "ff"]]}'


def test_a_restored_database_has_the_same_digest_after_further_commands(database):
    other = restored(database)
    for each in (database, other):
        assert "rows" in run(
            each, "update stock set item = cast(x'ff' as text)", "alter table stock rename to 'a\"b'"
        )
    assert other.digest() == database.digest()


def test_the_size_limit_survives_a_restore(monkeypatch):
    monkeypatch.setattr("examples.sqlite.PAGES_MAX", 10)
    for each in (Database(), restored(Database())):
        assert "full" in run(each, "create table t as select zeroblob(100000)")["error"]


def draw_command(rnd):
    item = rnd.choice("abcd")
    statements = [
        (f"{INSERT} returning id", item, rnd.random()),
        ("update stock set count = count * 2 where item > ?", item),
        ("delete from stock where item = ?", item),
        ("create index by_count on stock (count, item)",),
        ("drop index by_count",),
        ("update stock set count = random() + total_changes()",),
    ]
    return sql((SCHEMA,), *rnd.sample(statements, rnd.randint(1, 2)))


@pytest.mark.slow
def test_the_database_passes_the_simulation():
    simulate(Database, draw_command, seeds=3, hash_seeds=())
