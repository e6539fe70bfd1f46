"""Servers with different versions of a class apply the same effects, during a deployment and its rollback."""

import pytest

from paxos_rsm.errors import CommandFailed, InvalidArgument, MachineFailed
from paxos_rsm.machines.base import VERSION
from paxos_rsm.machines.effects import RoundStart
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.executor import Job, Speculation
from tests.support.raised import raised
from tests.unit.objects.machine.servers import RECORDS, Servers

REMIND = "@command\n    def remind(self) -> None:\n        self.put('reminded')"


@pytest.fixture(params=[*((each, False) for each in RECORDS), (RECORDS[0], True)], ids=str)
def servers(request, monkeypatch):
    """Two servers whose shop has the item "bolt", for each kind of record class and for a folder."""
    cluster = Servers(monkeypatch, *request.param)
    cluster.call("put", "bolt")
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "statement", "missing"),
    [
        ({"field": "colour: str = ''"}, "self.items['nut'] = Item(name='nut', colour='red')", "Item.colour"),
        ({"member": "BIG = 2"}, "self.items['nut'] = Item(name='nut', size=Size.BIG)", "Size.BIG"),
        ({"attribute": "sold: int = 0"}, "self.put('nut'); self.sold += 1", "Shop.sold"),
        ({"attribute": "sold: list[int]"}, "self.put('nut'); self.sold.append(1)", "Shop.sold"),
    ],
)
def test_a_call_that_stores_something_new_is_refused_until_all_servers_have_it(
    servers, change, statement, missing
):
    # Only the leader has the change.
    servers.restart(0, **change)
    with pytest.raises(InvalidArgument, match=missing):
        servers.call("run", statement)
    servers.call("put", "pin")
    assert servers.get("list(self.items)") == ["['bolt', 'pin']"] * 2
    assert len({machine.digest() for machine in servers.machines}) == 1

    # Both servers have it.
    servers.deploy(**change)
    servers.call("run", statement)
    assert servers.get("list(self.items)") == ["['bolt', 'pin', 'nut']"] * 2


def test_a_new_field_of_a_stored_record_cannot_be_set_until_all_servers_have_it(monkeypatch):
    servers = Servers(monkeypatch, RECORDS[0], False)
    servers.call("put", "bolt")
    servers.restart(0, field="colour: str = ''")
    with pytest.raises(InvalidArgument, match=r"Item\.colour"):
        servers.call("run", "self.items['bolt'].colour = 'red'")
    servers.call("run", "self.items['bolt'].name = 'screw'")
    assert servers.get("self.items['bolt'].name") == ["screw"] * 2


def test_stored_values_keep_the_default_with_which_their_field_was_added(servers):
    servers.deploy(field="weight: int = 5")
    servers.restart(0, field="weight: int = 6")
    assert servers.get("self.items['bolt'].weight") == ["5"] * 2


@pytest.mark.slow
def test_a_rollback_needs_retired_and_drops_only_what_it_names(servers):
    added = {"field": "colour: str = ''", "attribute": "sold: list[int]"}
    servers.deploy(**added)
    sell = "self.items['nut'] = Item(name='nut', colour='red'); self.sold.append(1)"
    servers.call("run", sell)

    # The old class is refused until it retires what was added.
    with pytest.raises(MachineFailed, match=r"Retired\('Item.colour', 'sold'\)"):
        servers.restart(1)

    retired = "old = Retired('Item.colour', 'sold')"
    servers.restart(1, attribute=retired)
    servers.call("run", sell.replace("nut", "pin"))  # the leader still has the new class
    assert servers.get("list(self.items)") == ["['bolt', 'nut', 'pin']"] * 2
    with pytest.raises(MachineFailed, match="has retired"):
        servers.restart(1, **added)

    # After the rollback, a new field can reuse the name and gets no old values.
    servers.deploy(attribute=retired)
    servers.deploy()
    servers.deploy(field="colour: int = 7")
    assert servers.get("[each.colour for each in self.items.values()]") == ["[7, 7, 7]"] * 2


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        ({"field": "id: uuid.UUID = field(default_factory=uuid.uuid4)"}, "Item.id is new"),
        ({"field": "name: bytes"}, "Item.name changed"),
        ({"attribute": "items: dict[int, Item]"}, "Shop.items has another type"),
        ({"record": RECORDS[1]}, "Item is now frozen"),
    ],
)
def test_a_class_that_cannot_read_the_stored_values_is_refused(monkeypatch, change, cause):
    with pytest.raises(MachineFailed, match=cause):
        Servers(monkeypatch, RECORDS[0], False).restart(0, **change)


def test_the_state_is_read_only_between_the_rounds_of_an_executor(monkeypatch):
    machine = Servers(monkeypatch, RECORDS[0], False).machines[0]
    call = definition_of(type(machine.object)).methods["put"].call(["bolt"], {})
    speculation = Speculation(machine.objects, lambda _: None)
    speculation.run([Job([("", call)])], RoundStart((1, 1, 1), 1, 1, 1 << 20))
    with pytest.raises(TypeError, match="only a command"):
        machine.object.items.clear()  # as a thread that the command has started might do


def test_a_timer_without_its_command_stays_pending(servers, caplog):
    servers.deploy(more=REMIND)
    servers.call("run", "self.after(0, self.remind)")
    servers.deploy()  # removes `remind` again
    assert not servers.time_out(1)
    assert "Shop.remind" in caplog.text
    assert servers.machines[0].call_counts[""].timer_failures == 1

    # The timer fires as soon as the leader has the command again.
    servers.restart(0, more=REMIND)
    assert servers.time_out(1)
    assert servers.get("'reminded' in self.items, len(self._timers)") == ["(True, 0)"] * 2


@pytest.mark.parametrize("record", RECORDS)
def test_a_record_without_a_retired_field_is_refused_while_other_servers_require_it(monkeypatch, record):
    servers = Servers(monkeypatch, f"{record}\n    weight: int", False)
    retired = {"record": record, "more": "old = Retired('Item.weight')"}
    servers.restart(0, **retired)
    with pytest.raises(InvalidArgument, match=r"Item\.weight"):
        servers.call("put", "nut")

    servers.deploy(**retired)
    servers.call("put", "nut")
    assert servers.get("self.items['nut'].name") == ["nut"] * 2


def test_a_member_of_an_enum_can_be_retired_only_if_no_value_has_it(servers):
    retired = {"more": "old = Retired('Size.BIG')"}
    servers.deploy(member="BIG = 2")
    servers.call("run", "self.items['nut'] = Item(name='nut', size=Size.BIG)")
    with pytest.raises(MachineFailed, match="enum"):
        servers.restart(0, **retired)

    servers.call("put", "nut")  # overwrites the only item that is BIG
    servers.deploy(**retired)
    assert servers.get("self.items['nut'].size") == ["Size.SMALL"] * 2


def test_a_form_that_would_stop_all_servers_is_not_announced(monkeypatch):
    """One server retires Size.BIG, but the other one stores it before the retirement takes effect."""
    servers = Servers(monkeypatch, RECORDS[0], False)
    servers.deploy(member="BIG = 2")
    servers.restart(1, more="old = Retired('Size.BIG')")
    servers.call("run", "self.items['nut'] = Item(name='nut', size=Size.BIG)")
    with pytest.raises(MachineFailed, match=r"Size\.BIG"):
        servers.machines[1].announcements({VERSION: 1}, lambda: {VERSION: ()})


KINDS = "".join(
    f"@dataclass(frozen={frozen})\nclass {name}:\n    id: int\n"
    for name, frozen in (("Paid", True), ("Sent", True), ("Open", False))
)


@pytest.mark.slow
@pytest.mark.parametrize(("record", "is_folder"), [(RECORDS[0], True), (RECORDS[1], False)])
@pytest.mark.parametrize(
    ("before", "after", "old", "new"),
    [
        ("Literal['a']", "Literal['a', 'b']", "'a'", "'b'"),
        ("Literal['a']", "str | None", "'a'", "'b'"),
        ("float", "float | int", "1.5", "1"),
        ("Decimal", "Decimal | str", "Decimal('1')", "'1'"),
        ("Paid", "Sent | Paid", "Paid(id=1)", "Sent(id=1)"),
        ("Paid | None", "Paid | Open | None", "Paid(id=1)", "Open(id=1)"),
        ("list[Open]", "list[Open] | None", "[Open(id=1)]", "None"),
        ("dict[str, set[int]]", "dict[str | int, set[int | None]]", "{'a': {1}}", "{1: {None}}"),
    ],
)
def test_a_wider_type_deploys_by_restart(monkeypatch, record, is_folder, before, after, old, new):
    """The type is that of the values in an attribute, and of the elements in a record's field."""
    narrow, wide = (
        {"attribute": f"values: dict[int, {each}]", "field": f"parts: tuple[{each}, ...] = ()"}
        for each in (before, after)
    )
    stores = "self.values[{0}] = {1}", "self.items['{0}'] = Item(name='', parts=({1},))"
    servers = Servers(monkeypatch, KINDS + record, is_folder)
    servers.deploy(**narrow)
    servers.call("run", "; ".join(stores).format(1, old))

    servers.restart(0, **wide)
    for store in stores:
        servers.call("run", store.format(2, old))
        assert "not all servers" in raised(InvalidArgument, servers.call, "run", store.format(3, new))
    assert len({machine.digest() for machine in servers.machines}) == 1

    servers.deploy(**wide)
    servers.call("run", "; ".join(stores).format(3, new))
    servers.restart(1, **wide)
    for expression in ("[*self.values.values()]", "[each.parts[0] for each in self.items.values()]"):
        assert servers.get(expression) == [f"[{old}, {old}, {new}]"] * 2
    assert len({machine.digest() for machine in servers.machines}) == 1
    with pytest.raises(MachineFailed, match=r"Shop\.values"):
        servers.restart(0, **narrow)


@pytest.mark.parametrize(
    ("before", "after", "cause"),
    [
        ("(TypedDict):\n    a: int", "(TypedDict):\n    a: str", "Note.a changed"),
        ("(TypedDict):\n    a: NotRequired[int]", "(TypedDict):\n    a: int", "NotRequired"),
        ("(TypedDict):\n    a: int\n    b: NotRequired[int]", "(TypedDict):\n    a: int", "Retired"),
        (":\n    a: int", "(pydantic.BaseModel):\n    a: int", "model"),
        (":\n    a: int", ":\n    a: int\n    b: int = None", "default"),
    ],
)
def test_a_record_that_cannot_read_the_stored_ones_is_refused(monkeypatch, before, after, cause):
    servers = Servers(monkeypatch, f"class Note{before}\n{RECORDS[0]}", False)
    servers.deploy(attribute="notes: list[Note]")
    with pytest.raises(MachineFailed, match=cause):
        servers.restart(0, attribute="notes: list[Note]", record=f"class Note{after}\n{RECORDS[0]}")


def test_a_timer_stays_pending_while_the_class_cannot_take_its_arguments(monkeypatch):
    """The rollback removes a parameter, and a field of a record that only timers have."""
    remind = "@command\n    def remind(self, note: Note{}) -> None: ..."
    note = "@dataclass\nclass Note:\n    text: str = ''\n{}" + RECORDS[0]
    new = {
        "more": remind.format(" | None, urgent: bool = False"),
        "record": note.format("    size: int = 0\n"),
    }
    servers = Servers(monkeypatch, RECORDS[0], False)
    servers.deploy(**new)
    for arguments in ("None", "None, urgent=True", "Note(size=1)"):
        servers.call("run", f"self.after(0, self.remind, {arguments})")
    servers.deploy(more=remind.format(" | None"), record=note.format(""))
    assert [servers.time_out(timer) for timer in (1, 2, 3)] == [True, False, False]
    servers.deploy(**new)
    assert [servers.time_out(timer) for timer in (2, 3)] == [True, True]


def test_a_frozen_record_can_get_a_mutable_field_while_it_loses_another(monkeypatch):
    servers = Servers(monkeypatch, RECORDS[1], False)
    servers.deploy(field="colour: str = ''")
    servers.call("put", "bolt")
    servers.restart(
        0, field="tags: list[str] = field(default_factory=list)", more="old = Retired('Item.colour')"
    )
    servers.call("run", "self.put(self.items['bolt'].name * 2)")
    assert "Item.tags" in raised(InvalidArgument, servers.call, "run", "self.items['bolt'].tags.append('a')")


@pytest.mark.parametrize(("before", "after"), [("int", "int | float"), ("list[int]", "list[int] | None")])
def test_a_defaultdict_keeps_its_default_when_its_values_get_a_wider_type(monkeypatch, before, after):
    servers = Servers(monkeypatch, RECORDS[0], False)
    servers.deploy(attribute=f"sums: defaultdict[str, {before}]")
    expected = servers.get("self.sums['a']")
    servers.deploy(attribute=f"sums: defaultdict[str, {after}]")
    assert servers.get("self.sums['a']") == expected


def test_a_renamed_enum_member_works_during_its_deployment(monkeypatch):
    servers, attribute = Servers(monkeypatch, RECORDS[1], False), "only: Literal[Size.BIG] = Size.BIG"
    servers.deploy(member="BIG = 2", attribute=attribute)
    servers.restart(0, member="LARGE = 2; BIG = 2; HUGE = 3", attribute=attribute)
    servers.call("run", "self.only = Size.LARGE; self.items['a'] = Item('a', Size.LARGE)")
    assert servers.get("self.items['a'].size.name") == ["LARGE", "BIG"]
    assert len({machine.digest() for machine in servers.machines}) == 1
    with pytest.raises(CommandFailed, match="NotAgreed"):
        servers.get("self.items.update(b=Item('b', Size.HUGE))")
