"""The replicated database of ``examples/sqlite.py``."""

import json
import sqlite3
from itertools import count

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


def test_a_used_database_loads_into_a_new_connection(database):
    """A reused connection reads freed memory, which crashes only sometimes."""
    answer, used = database.query(b"select value from json_each('[1]')"), database._db
    database.load(database.dump())
    assert database._db is not used
    assert database.query(b"select value from json_each('[1]')") == answer


def test_an_io_error_is_no_result(database, monkeypatch):
    assert database._db.execute("pragma temp_store").fetchone() == (2,)  # memory, so a full disk is harmless
    monkeypatch.setattr(database, "_execute", lambda _: sqlite3.connect("missing/file.db"))
    with pytest.raises(sqlite3.OperationalError):
        run(database, "select 1")


@pytest.mark.parametrize(
    "statement", ["update stock set count = (select abs(value) from json_each('[1]'))", "drop table stock"]
)
def test_a_signal_in_any_call_of_the_authorizer_is_no_result(database, statement):
    class Interrupted(Database):
        def _authorize(self, *arguments):
            self.calls_left -= 1
            if self.calls_left == 0:
                raise SystemExit
            return super()._authorize(*arguments)

    for calls in count(1):
        member = Interrupted()
        member.load(database.dump())
        member.calls_left = calls
        try:
            answer = run(member, statement)
        except sqlite3.Error:
            continue
        assert answer == {"rows": []}
        assert 0 < member.calls_left < calls
        break


@pytest.mark.parametrize("action", ["cascade", "set null", "set default"])
def test_a_drop_must_not_change_the_rows_of_another_table(database, action):
    run(
        database,
        f"create table orders (id references STOCK on delete {action})",
        "insert into orders values (1)",
    )
    assert "orders" in run(database, "DROP table Stock")["error"]
    assert run(database, "select * from orders") == {"rows": [[1]]}
    assert "rows" in run(restored(database), "delete from stock where item != 'drop'", "drop table stock")
    assert "rows" in run(database, "delete from orders", "drop table stock")


def test_a_migration_that_rebuilds_the_children_keeps_them_and_their_foreign_key(database):
    run(
        database,
        "create table shelves (id integer primary key, label)",
        "create table books (shelf references shelves on delete cascade)",
        "insert into shelves values (1, 'poetry'), (2, 'maps')",
        "insert into books values (1), (2)",
    )
    migration = sql(
        ("create table new_shelves (id integer primary key, label not null)",),
        ("create table new_books (shelf references new_shelves on delete cascade)",),
        ("insert into new_shelves select * from shelves",),
        ("insert into new_books select * from books",),
        ("drop table books",),
        ("drop table shelves",),
        ("alter table new_shelves rename to shelves",),
        ("alter table new_books rename to books",),
    )
    assert b"rows" in database.apply(migration, Position(2, 0))
    assert run(database, "delete from shelves where id = 1", "select * from books") == {"rows": [[2]]}


def test_deletions_shrink_the_dump_and_keep_the_rowids(database):
    run(database, "create table t (a)", "insert into t values (zeroblob(1000000)), (1)")
    run(database, "delete from t where rowid = 1")
    assert len(database.dump()) < 100_000
    assert run(database, "select rowid from t") == {"rows": [[2]]}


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
