"""A command that aborts changes nothing, and costs an undo only if it may have written."""

import inspect
import sys
import traceback
from collections import Counter
from random import Random
from textwrap import indent

import pytest

from paxos_rsm.errors import ConfigError, MachineFailed
from paxos_rsm.machines.base import CLOCK, Position, Timeout
from paxos_rsm.machines.internal import TERMS_FORMAT_2
from paxos_rsm.machines.upgrade import FORMAT, THIRD_FORMAT
from paxos_rsm.services.machine.service_machine import parts_of, upgrades_of
from tests.support.idioms import ABORT, HARMLESS, HEAD, WRITES, IdiomMember, import_text, listed, service_of

pytestmark = pytest.mark.slow

DEFERRED = "UNAVAILABLE"
COUNT_AND_ABORT = f"self.count += 1\n{ABORT}"
REPEATABLE_WRITES = [each for each in listed(WRITES) if not each.startswith(("self.memo", "self.hits"))]
"""The others let an unsaved attribute refer to the state, so later commands would differ after a restart."""
WRAPPINGS = [
    "{}",
    "if self.count >= 0:\n{inner}",
    "for _ in range(2):\n{inner}",
    "def helper(self):\n{inner}\nhelper(self)",
    "try:\n    pass\nfinally:\n{inner}",
]


def random_body(rnd):
    idioms = rnd.choices(listed(HARMLESS), k=rnd.randrange(3)) + rnd.choices(
        REPEATABLE_WRITES, k=rnd.randrange(3)
    )
    rnd.shuffle(idioms)
    # The state changes during a run, so an idiom may raise.
    parts = [rnd.choice(WRAPPINGS).format(each, inner=indent(each, "    ")) for each in idioms]
    parts = [f"with suppress(Exception):\n{indent(each, '    ')}" for each in parts]
    ending = rnd.choice([ABORT, ABORT, "context.set_code(grpc.StatusCode.ABORTED)", "pass"])
    return "\n".join([*parts, ending])


@pytest.mark.parametrize("seed", range(3))
def test_no_abort_of_random_idioms_changes_a_running_or_a_restarted_member(tmp_path, seed):
    rnd = Random(seed)
    bodies = [random_body(rnd) for _ in range(120)]
    cls = service_of(tmp_path, bodies)
    results = Counter()
    for case, body in enumerate(bodies):
        if case % 12 == 0:  # before the idioms have emptied the state
            running = IdiomMember(cls)
        restarted = IdiomMember(cls, list(running.machine.snapshot()))
        restarted.slot = running.slot
        before = running.machine.dump()
        (result,) = {running.do(case), restarted.do(case)}
        assert running.machine.dump() == restarted.machine.dump(), body
        assert result != "ABORTED" or running.machine.dump() == before, body
        results[result, restarted.undos] += 1
    assert results.keys() == {("ABORTED", 0), ("ABORTED", 1), ("None", 0)}


def test_a_listed_method_keeps_its_changes_through_a_later_undo(tmp_path):
    member = IdiomMember(service_of(tmp_path, [COUNT_AND_ABORT, "fail()"], 'keep_changes_on_abort = ["Do"]'))
    assert [member.do(0), member.do(1), member.machine.count] == ["ABORTED", "UNKNOWN", 1]


@pytest.mark.parametrize("value", ['"Do"', '["do"]', '["Ask"]', "True"])
def test_the_list_must_name_commands(tmp_path, value):
    with pytest.raises(TypeError, match="keep_changes_on_abort"):
        service_of(tmp_path, [], f"keep_changes_on_abort = {value}")()


@pytest.mark.parametrize(
    "write", ["self.count += 0", "self.cart().cents += 0", "operator.iadd(self.numbers, [1])"]
)
def test_a_second_abort_after_a_write_defers_the_rest_of_its_slot(tmp_path, write):
    member = IdiomMember(service_of(tmp_path, [f"{write}\n{ABORT}", "pass"]))
    assert member.share_slot(0, 1, 0, 1, 0) == ["ABORTED", "None", "ABORTED", DEFERRED, DEFERRED]
    assert member.do(1) == "None"


@pytest.mark.parametrize("write", ["pass", "grow(self.cart().index['x'])", "touch(self.numbers)"])
def test_an_undo_in_vain_defers_nothing_because_other_members_may_not_need_it(tmp_path, write):
    member = IdiomMember(service_of(tmp_path, [f"{write}\n{ABORT}"]))
    assert member.share_slot(0, 0, 0) == ["ABORTED"] * 3


# ---- clusters of format 3 --------------------------------------------------------------------------------------


def member_of_format_3(cls):
    machine = cls()
    versions = {**machine.versions, TERMS_FORMAT_2: THIRD_FORMAT - 1}
    machine.time_out(
        [Timeout(CLOCK, 1_700_000_000_000), *machine.announcements(versions, None)], Position(1, 0)
    )
    return IdiomMember(cls, list(machine.snapshot()))


def begin_own_terms(member):
    machine = member.machine
    if upgrades_of(machine).are_too_old:
        machine.time_out([upgrades_of(machine).pausing_timeout()], Position(50, 0))
    notice = [Timeout(CLOCK, machine.time_ms + 1), *machine.announcements(machine.versions, None)]
    machine.time_out(notice, Position(51, 0))
    assert upgrades_of(machine).serving.format == FORMAT


def deployed(cls, earlier):
    member = IdiomMember(cls, list(earlier.machine.snapshot()))
    upgrades_of(member.machine).is_in_server = True
    member.machine.restore(list(earlier.machine.snapshot()))
    begin_own_terms(member)
    return member


def test_format_3_keeps_aborts_and_pythons_order_of_sets(tmp_path):
    member = member_of_format_3(service_of(tmp_path, [COUNT_AND_ABORT, "return list({8, 1, 16})"]))
    assert [member.do(0), member.machine.count, member.do(1)] == ["ABORTED", 1, str(list({8, 1, 16}))]
    begin_own_terms(member)
    assert member.do(1) == "[1, 8, 16]"


def test_an_upgraded_cluster_keeps_its_aborts_until_changed_code_chooses(tmp_path):
    def code(line):
        return service_of(tmp_path, [COUNT_AND_ABORT], line)

    def is_kept(member):
        before = member.machine.count
        member.do(0)
        return member.machine.count > before

    first = code("")
    upgraded = deployed(first, member_of_format_3(first))
    assert is_kept(upgraded)
    with pytest.raises(MachineFailed, match="keep_changes_on_abort"):
        deployed(code("LIMIT = 3"), upgraded)
    for line, expected in ("keep_changes_on_abort = []", False), ('keep_changes_on_abort = ["Do"]', True):
        chosen = deployed(code(line), upgraded)
        assert is_kept(chosen) == is_kept(deployed(first, chosen)) == expected


def test_a_cache_does_not_carry_pythons_order_into_format_4(tmp_path):
    more = "@cached_property\ndef roster(self): return list({8, 1, 16})"
    member = member_of_format_3(service_of(tmp_path, ["return self.roster"], more))
    assert member.ask(0) != "[1, 8, 16]"
    begin_own_terms(member)
    assert member.do(0) == "[1, 8, 16]"


@pytest.mark.parametrize(
    "more",
    [
        "undo_exceptions = False\nlater = None",
        "later = None\ndef dump(self): return b''\ndef load(self, _): pass",
    ],
)
def test_a_service_without_the_undo_sees_sorted_sets_too(tmp_path, more):
    assert IdiomMember(service_of(tmp_path, ["return list({8, 1, 16})"], more)).do(0) == "[1, 8, 16]"


def test_objects_that_hash_by_address_may_refer_to_each_other(tmp_path):
    body = "@dataclass(eq=False)\nclass Node:\n    peer: object\nnode = Node(None); node.peer = node\n"
    assert IdiomMember(service_of(tmp_path, [body + "return len([*{node, Node(node)}])"])).do(0) == "2"


# ---- queries ---------------------------------------------------------------------------------------------------

QUERY_WRITES = [
    'self.carts["a"].cents = 0',
    "self.cart().cents -= 1",
    'self.cart().add("z")',
    "grow(self.cart().items)",
    'self.notes["a"].ClearField("text")',
    'self.notes["a"].parts[0].tags.append("z")',
    "for each in self.lists.values(): each.sort()",
    'heapq.heappop(self.lists["a"])',
    'self.prices["a"] = 5',
    'alias = self.lists["a"]; alias += [1]',
    'setattr(self.cart(), "cents", 0)',
    "with suppress(Exception): self.cart().cents = 0",
]


def test_a_query_fails_before_it_changes_a_stored_value(tmp_path):
    member = IdiomMember(service_of(tmp_path, QUERY_WRITES))
    before, carts = member.machine.dump(), member.machine.carts
    for case, body in enumerate(QUERY_WRITES):
        assert (member.ask(case), member.machine.dump()) == ("UNKNOWN", before), body
    assert member.machine.carts is carts  # there was no load


def test_a_query_may_change_whatever_is_not_stored(tmp_path):
    bodies = [each for each in listed(HARMLESS) if "cancel" not in each]
    bodies += ['copy.deepcopy(self.cart()).add("z")', "self.cart().names.sort()", "grow(Note().tags)"]
    bodies += ['self.carts["a"].counts["new"], self.notes["a"].marks["new"]', 'self.cart().counts["new"]']
    member = IdiomMember(service_of(tmp_path, bodies))
    before = member.machine.dump()
    for case, body in enumerate(bodies):
        assert (member.ask(case), member.machine.dump()) == ("None", before), body


@pytest.mark.parametrize(
    "body",
    [
        'self.lists.get("z", []).append(1)',
        'grow(self.lists.get("z") or [])',
        'rows = self.lists.get("z")\nif not rows: rows = re.findall("a", "a")\nrows.sort()',
    ],
)
def test_a_line_that_has_changed_a_copy_may_not_change_the_state_later(tmp_path, body):
    member = IdiomMember(service_of(tmp_path, [body, 'self.lists["z"] = [2, 1]']))
    assert [member.ask(0), member.do(1), member.ask(0)] == ["None", "None", "UNKNOWN"]


# ---- values that cannot be saved -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "body",
    [
        'self.carts["z"] = Cart(items=request.tags)',
        "self.anything = [(1, {'marks': request.marks})]",
        'tags = self.notes["a"].tags; grow(self.numbers, tags)',
        "self.anything = defaultdict(lambda: 0)",
    ],
)
def test_a_command_fails_if_it_stores_a_field_of_a_message_or_a_lambda(tmp_path, body):
    member = IdiomMember(service_of(tmp_path, [body]))
    before = member.machine.dump()
    assert (member.do(0), member.machine.dump()) == ("UNKNOWN", before)
    assert type(member.error) is TypeError
    assert "cannot be saved" in str(member.error)


def test_a_command_may_pass_such_values_around(tmp_path):
    body = """\
self.notes["z"], self.memo["tags"] = request, request.tags
grow(request.tags)
counts = defaultdict(lambda: 5)
self.anything = list(request.tags), counts["a"]"""
    member = IdiomMember(service_of(tmp_path, [body]))
    assert (member.do(0), member.machine.anything) == ("None", (["r", "q", "new"], 5))


# ---- the compiled code -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("line", ["self.numbers.index(99)", 'self.prices["z"] += 1', "self.names.remove(9)"])
def test_a_traceback_ends_at_the_users_line(tmp_path, line):
    member = IdiomMember(service_of(tmp_path, [line]))
    member.do(0)
    assert traceback.extract_tb(member.error.__traceback__)[-1].line == line


def test_tools_see_the_same_source_lines_and_names(tmp_path, monkeypatch):
    body = "cart = self.cart()\ncart.cents += (\n    1)\nbreakpoint()\nreturn sorted(locals())"
    cls = service_of(tmp_path, [body])
    source, lines, stops = inspect.getsource(cls.case0), [], []
    monkeypatch.setattr(sys, "breakpointhook", lambda: stops.append(inspect.stack()[1].function))

    def trace(frame, event, _):
        if frame.f_code.co_name == "case0" and event == "line":
            lines.append(frame.f_lineno - frame.f_code.co_firstlineno)
        return trace

    member, earlier_trace = IdiomMember(cls), sys.gettrace()
    sys.settrace(trace)
    try:
        names = member.do(0)
    finally:
        sys.settrace(earlier_trace)
    assert names == "['cart', 'context', 'request', 'self']"
    assert (list(dict.fromkeys(lines)), stops) == ([1, 2, 3, 4, 5], ["case0"])
    assert inspect.getsource(cls.case0) == source


def test_a_module_that_a_command_imports_gets_its_checks_and_sorted_sets(tmp_path, monkeypatch):
    (tmp_path / "late_helper.py").write_text("def listed(values):\n    return list(values)\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "late_helper", raising=False)
    body = "from late_helper import listed\nfound = listed({8, 1, 16})\n"
    member = IdiomMember(service_of(tmp_path, [body + ABORT, body + "return found"]))
    assert [member.do(0), member.undos, member.do(1)] == ["ABORTED", 0, "[1, 8, 16]"]


def test_code_without_source_counts_as_a_write(tmp_path):
    more = "exec('def hidden(self): self.count += 1')"
    member = IdiomMember(service_of(tmp_path, [f"self.hidden()\n{ABORT}"], more))
    assert [member.do(0), member.machine.count] == ["ABORTED", 0]


def test_a_server_refuses_code_that_differs_from_its_source(tmp_path):
    parts_of(import_text(tmp_path, HEAD).Idioms()).program.require_same_results()
    module = import_text(tmp_path, HEAD)
    (tmp_path / f"{module.__name__}.py").write_text(HEAD.replace("items.append(item)", "items.append(1)"))
    with pytest.raises(ConfigError, match="differs from its source"):
        parts_of(module.Idioms()).program.require_same_results()
