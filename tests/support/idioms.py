"""Makes a service of statements, and lists the Python idioms that its write checks must see or pass."""

import sys
from importlib import import_module
from itertools import count
from textwrap import indent
from unittest.mock import patch

from paxos_rsm.machines.base import CLOCK, Position, Timeout
from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.services.machine.observer import CallObserver
from paxos_rsm.services.machine.service_machine import local_state_of
from paxos_rsm.services.messages.calls import encode_call, response_of
from tests.support.protos import compiled

compiled(
    "idioms",
    """
    syntax = "proto3";
    package idioms;
    service Idioms {
      rpc Do(Note) returns (Note);
      rpc Ask(Note) returns (Note) { option idempotency_level = NO_SIDE_EFFECTS; }
    }
    message Note { string text = 1; repeated string tags = 2; map<string, int32> marks = 3; repeated Note parts = 4; }
    """,
)
Note = import_module("idioms_pb2").Note

HEAD = """
import bisect, copy, functools, heapq, itertools, json, logging, math, operator, random, re
from collections import ChainMap, Counter, OrderedDict, defaultdict, deque
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field, replace
from enum import Enum
from functools import cached_property, partial
from uuid import UUID

import grpc
from google.protobuf import json_format
from idioms_pb2 import Note
from idioms_pb2_grpc import IdiomsServicer
from paxos_rsm.grpcio import ServiceMachine, scheduled

log = logging.getLogger("idioms")
CACHE = {}

class Color(Enum):
    RED = 2
    BLUE = 1

@dataclass(frozen=True)
class Seat:
    row: int
    name: str

@dataclass
class Cart:
    cents: int = 0
    items: list[str] = field(default_factory=list)
    counts: defaultdict[str, int] = field(default_factory=lambda: defaultdict(int))

    def __post_init__(self):
        self.cents += 0

    def add(self, item):
        self.items.append(item)

    def union(self, other):
        return self

    def __iadd__(self, cents):
        self.cents += cents
        return self

    @property
    def euros(self):
        return self.cents // 100

    @euros.setter
    def euros(self, value):
        self.cents = 100 * value

    @property
    def names(self):
        return list(self.items)

    @cached_property
    def index(self):
        index = {}
        for each in self.items:
            index.setdefault(each[:1], []).append(each)
        return index

def grow(items, item="new"):
    items.append(item)

def touch(value):
    # Passes a write check without a change.
    operator.iadd(value, [])

def rules(names):
    return [partial(lambda name: name.strip(), each) for each in names]

RULES = rules(["a"])

def fail():
    raise LookupError

@contextmanager
def counting(service):
    yield
    service.count += 1

class Idioms(ServiceMachine, IdiomsServicer):
    unsaved_attributes = ["memo", "hits"]
    count: int = 0
    numbers: list[int] = [1, 3, 2, 5, 4]
    names: set[str] = {"a", "b", "c"}
    prices: dict[str, int] = {"a": 1, "b": 2}
    lists: dict[str, list[int]] = {"a": [2, 1], "b": [3]}
    groups: defaultdict[str, list[int]] = defaultdict(list, a=[1])
    votes: Counter[str] = Counter(a=1)
    recent: OrderedDict[str, int] = OrderedDict(a=1, b=2)
    queue: deque[int] = deque([1, 2, 3])
    data: bytearray = bytearray(b"ab")
    carts: dict[str, Cart] = {"a": Cart(150, ["x", "y"]), "b": Cart()}
    pair: tuple[list[int], int] = ([1], 2)
    notes: dict[str, Note] = {"a": Note(text="t", tags=["x"], marks={"m": 1}, parts=[Note(text="p")])}
    anything: object = None
    seats: set[Seat] = set()

    def __init__(self):
        self.memo, self.hits = {}, 0

    def Do(self, request, context):
        return Note(text=str(getattr(self, request.text)(request, context)))

    Ask = Do

    def cart(self):
        return self.carts["a"]

    @cached_property
    def push(self):
        return partial(heapq.heappush, self.numbers)

    @scheduled
    def later(self):
        pass
"""
ABORT = "context.abort(grpc.StatusCode.ABORTED, 'no')"

WRITES = r"""
self.count = 7
self.count += 1
self.count, self.anything = 7, 8
self.count: int = 7
del self.prices["a"]
self.prices["c"] = 3
self.prices["a"] *= 5
self.prices |= {"z": 1}
self.prices.update(z=1)
self.prices.pop("a")
self.prices.popitem()
self.prices.clear()
self.prices.setdefault("z", self.prices.pop("a"))
self.prices.__setitem__("z", 1)
dict.update(self.prices, z=1)
operator.setitem(self.prices, "z", 1)
ChainMap(self.prices)["z"] = 1
vars(self)["count"] = 9
self.__dict__.update(count=9)
setattr(self, "count", 9)
self.numbers.append(9)
self.numbers.sort()
self.numbers.reverse()
self.numbers.remove(3)
self.numbers.insert(0, 9)
self.numbers[1:] = []
del self.numbers[0]
del self.numbers[:2]
self.numbers[0], self.numbers[1] = self.numbers[1], self.numbers[0]
alias = self.numbers; alias += [9]
alias = self.numbers; alias *= 2
(alias := self.numbers).append(9)
alias = [] if request.tags == ["never"] else self.numbers; alias.append(9)
alias = []; alias = self.numbers; alias.append(9)
alias = self.lists.get("z") or self.numbers; alias.append(9)
alias = Note().marks.get("z", self.numbers); alias.append(9)
first, second = self.numbers, []; first.append(9)
[self.numbers][0].append(9)
box = {"k": self.numbers}; box["k"] += [9]
box = [self.numbers]; box[0].clear()
fresh = []; self.anything = fresh; fresh.append(9)
random.Random(1).choice([self.numbers]).append(9)
super(Cart, self.cart()).__setattr__("cents", 0)
add = self.numbers.append; add(9)
grow(self.numbers, 9)
(lambda: self.numbers.append(9))()
[self.numbers.append(each) for each in (8, 9)]
list(self.numbers.append(each) for each in (8, 9))
list(map(self.numbers.append, (8, 9)))
sorted(self.lists.values(), key=list.pop)
functools.reduce(operator.iadd, self.lists.values())
list(itertools.starmap(list.append, [(self.numbers, 9)]))
heapq.heappush(self.numbers, 0)
heapq.heappop(self.numbers)
bisect.insort(self.numbers, 2)
random.Random(1).shuffle(self.numbers)
self.push(0)
partial(self.numbers.append, 9)()
eval("self.numbers.append(9)")
exec("self.count = 9")
self.names.add("z")
self.names.discard("a")
self.names.pop()
self.names.add(self.names.pop() + "z")
self.names -= {"a"}
self.names.difference_update("a")
self.lists["a"].append(9)
self.lists.setdefault("a", []).append(9)
self.lists.get("a", []).append(9)
for each in self.lists.values(): each.clear()
for _, each in sorted(self.lists.items()): each.clear()
for self.count in (7, 8): pass
with suppress(), counting(self): pass
with suppress() as self.anything: self.count = 9
self.groups["new"]
len(self.groups["new"])
"{new}".format_map(self.groups)
self.votes["b"] += 1
self.votes.update("ab")
self.votes.subtract("a")
self.recent.move_to_end("a")
self.queue.rotate()
self.queue.popleft()
self.data[0] = 0
self.data.extend(b"c")
self.pair[0].append(9)
self.carts["a"].cents -= 1
self.cart().cents = 0
self.cart().add("z")
self.cart().euros = 9
self.cart().items += ["z"]
self.cart().counts["new"]
self.cart().__init__()
self.cart().union(None).cents = 1
cart = self.cart(); cart += 5
cart = copy.copy(self.cart()); cart.items.append("z")
cart = replace(self.cart()); cart.items += ["z"]
Cart(items=self.cart().items).add("z")
object.__setattr__(self.cart(), "cents", 0)
self.hits = self.cart(); self.hits.cents = 0
self.memo = self.numbers; self.memo.append(9)
self.memo["cart"] = self.cart(); self.memo["cart"].cents = 0
self.notes["a"].text = "z"
self.notes["a"].tags.append("z")
self.notes["a"].ClearField("text")
self.notes["a"].CopyFrom(request)
self.notes["a"].marks["new"]
self.notes["a"].marks["m"] += 1
self.notes["a"].parts.add()
self.notes["a"].parts[0].text = "z"
del self.notes["a"].tags[:]
json_format.ParseDict({"text": "z"}, self.notes["a"])
self.later.schedule(after=5)
match self.cart():\n    case Cart(items=items): items.append("z")
def inner():\n    nonlocal alias\n    alias = self.numbers\nalias = []; inner(); alias.append(9)
def steps():\n    yield\n    self.count = 9\nlist(steps())
try: self.numbers.extend(each or fail() for each in (9, 0))\nexcept LookupError: pass
while self.queue.pop() > 2: pass
if self.prices.pop("a"): pass
assert self.numbers.pop()
"""
"""Each changes the first state. A backslash and an ``n`` begin a new line."""

HARMLESS = r"""
pass
total = sum(each.cents for each in self.carts.values())
self.prices.pop("none", None)
self.prices.setdefault("a", 5)
self.names.add("a")
self.names.discard("none")
with suppress(ValueError): self.numbers.remove(99)
with suppress(KeyError): del self.prices["none"]
with suppress(KeyError): self.prices["none"] -= 1
with suppress(LookupError): self.numbers.append(fail())
with suppress(LookupError): self.cart().cents -= fail()
self.groups["a"], self.votes["none"], self.notes["a"].marks["m"]
errors = []; errors.append("wrong"); errors += ["too"]
draft = replace(self.cart()); draft.cents -= 5
errors = []; grow(errors)
by_name = {}; by_name.setdefault("a", []).append(1); by_name["b"] = [1]; by_name["b"].clear()
cart = self.cart(); cart = replace(cart); cart.euros = 1
self.names.intersection("ab").pop(); json.loads("{}")["a"] = 1
self.memo = {}
words = request.text.split(); words.pop()
part = self.numbers[:]; part.sort(); heapq.heappop(part)
Cart(5, ["x"]), Seat(1, "a"), Color(1)
note = Note(); note.tags.extend(self.names); note.parts.add().text = "z"; note.marks["k"] += 1
request.text = request.text.strip()
self.cart().index, self.cart().euros, self.cart().names
self.memo["key"] = 1; self.hits += 1
CACHE["key"] = 1
log.debug("%s", self.numbers)
json.dumps(self.prices), copy.deepcopy(self.carts), math.fsum(self.numbers), re.match("a", request.text)
random.choice(self.numbers), bisect.bisect(self.numbers, 2), heapq.nsmallest(2, self.numbers)
sorted(self.prices, key=self.prices.get), max(self.carts.values(), key=operator.attrgetter("cents"))
list(map(str, self.numbers)), list(filter(None, self.numbers)), ", ".join(map(str.upper, self.names))
json_format.MessageToDict(self.notes["a"]), UUID(int=1), f"{self.count} {self.names}"
self.later.cancel("none")
size = len(self.numbers); size += 1
"""
"""None changes the state, and none may cost an undo."""

MISSED = r"""
operator.itemgetter("new")(self.groups)
"%(new)s" % self.groups
"""
"""Each changes the state unseen. Format 4 must keep missing them, or old logs would replay differently."""

_numbers = count()


def listed(idioms):
    return [each.replace("\\n", "\n") for each in idioms.strip().splitlines()]


def import_text(folder, text):
    name = f"idioms{next(_numbers)}"
    (folder / f"{name}.py").write_text(text)
    with patch.object(sys, "path", [str(folder), *sys.path]):
        return import_module(name)


def service_of(folder, bodies, more=""):
    """Returns a class whose method ``case0`` has the first body, and so on."""
    methods = [
        f"def case{at}(self, request, context):\n{indent(body, '    ')}\n" for at, body in enumerate(bodies)
    ]
    return import_text(folder, HEAD + indent("\n".join([*methods, more]), "    ")).Idioms


def command_of(case, method="Do"):
    return encode_call(
        f"/idioms.Idioms/{method}", Note(text=f"case{case}", tags=["r", "q"]).SerializeToString(), []
    )


def text_of(result):
    try:
        return Note.FromString(response_of(result)).text
    except StatusError as error:
        return error.code.name


class IdiomMember(CallObserver):
    """One instance, which counts its undone aborts and keeps its latest exception."""

    def __init__(self, cls, snapshot=None):
        self.machine = machine = cls()
        self.undos = 0
        self.error = None
        self.slot = 1
        local_state_of(machine).observer = self
        if snapshot is None:
            notice = [Timeout(CLOCK, 1_700_000_000_000), *machine.announcements(machine.versions, None)]
            machine.time_out(notice, Position(1, 0))
        else:
            machine.restore(snapshot)

    def note_undone_abort(self, place):
        self.undos += 1

    def note_exception(self, error):
        self.error = error

    def share_slot(self, *cases):
        self.slot += 1
        places = [Position(self.slot, index) for index in range(len(cases))]
        return [
            text_of(self.machine.apply(command_of(case), at)) for case, at in zip(cases, places, strict=True)
        ]

    def do(self, case):
        return self.share_slot(case)[0]

    def ask(self, case):
        return text_of(self.machine.query(command_of(case, "Ask")))
