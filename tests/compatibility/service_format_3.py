"""The service in each release's ``service-format-3.tar.xz``. This file must never change.

It stores what format 3 of the terms added: Python's clocks and random values, the undo, pending calls and tasks, and
values that are saved as text.
"""

# ruff: noqa: RUF012 (a service copies its defaults)

import os
import random
import secrets
import threading
import time
import uuid
from datetime import UTC, datetime
from importlib import import_module
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, IPv6Interface, IPv6Network
from pathlib import PosixPath, PurePosixPath, PureWindowsPath
from typing import Any
from zoneinfo import ZoneInfo

from pydantic import AnyUrl, HttpUrl, PostgresDsn

from paxos_rsm import logged
from paxos_rsm.grpcio import ServiceMachine, TaskCall, no_side_effects, scheduled, task
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package post;
service PostOffice {
  rpc Post(Letter) returns (Lines);
  rpc Tear(Letter) returns (Lines);
  rpc Recall(Letter) returns (Lines);
  rpc Hurry(Letter) returns (Lines);
  rpc GetAddresses(Letter) returns (Lines);
}
message Letter { string name = 1; }
message Lines { repeated string lines = 1; }
"""
MACHINE = f"{__name__}:PostOffice"
CENTURY_S = 100 * 365 * 86_400
ROADS_ARE_OPEN = "ROADS_ARE_OPEN"
"""An environment variable. Without it, no attempt of ``deliver`` ends."""
ADDRESSES = (
    IPv4Address("127.0.0.1"),
    IPv4Interface("127.0.0.1/8"),
    IPv4Network("127.0.0.0/28"),
    IPv6Address("::ffff:127.0.0.1"),
    IPv6Interface("2001:db8::1/64"),
    IPv6Network("2001:db8::/32"),
    PosixPath("/letters/é"),
    PurePosixPath("letters/../$1"),
    PureWindowsPath("C:/Letters/march.txt"),
    AnyUrl("mailto:ann@example.com"),
    HttpUrl("https://ann@bücher.example:8443/a b?q=$#top"),
    PostgresDsn("postgres://one.example:1,two.example:2/post"),
    ZoneInfo("Europe/Berlin"),
)

stubs = compiled("post", PROTO)
messages = import_module("post_pb2")


def stamp(reason):
    times = time.time(), time.time_ns(), datetime.now(UTC), logged.now()
    draws = uuid.uuid4(), logged.uuid4(), secrets.token_hex(), random.random(), random.randrange(10**9)
    return " ".join(map(str, (reason, *times, *draws)))


class PostOffice(ServiceMachine, stubs.PostOfficeServicer):
    local_modules = ("tests.support",)
    state_classes = tuple(type(each) for each in ADDRESSES)

    addresses: dict[str, list[Any]] = {}
    stamps: list[str] = []
    rounds: list[str] = []
    delivered: dict[str, str] = {}

    def Post(self, request, context):
        self.addresses[request.name] = list(ADDRESSES)
        self.stamps.append(stamp(request.name))
        self.note.schedule(f"{request.name} is noted")
        self.note.schedule(f"{request.name} is reminded", after=CENTURY_S, key=request.name)
        for method in (self.jam, self.sort, self.bounce, self.lose, self.mislay, self.deliver):
            method.schedule(request.name, key=request.name)
        for part in ("envelope", "sheet"):
            self.shred.schedule(part, after=CENTURY_S)
        return messages.Lines(lines=self.stamps)

    def Tear(self, request, context):
        self.stamps.append(stamp("undone"))
        raise KeyError(request.name)

    def Recall(self, request, context):
        self.mislay.cancel(request.name)
        return messages.Lines()

    def Hurry(self, request, context):
        """Moves a pending call to the present. This fails if its stored arguments differ."""
        self.note.schedule(f"{request.name} is reminded", key=request.name)
        return messages.Lines()

    @no_side_effects
    def GetAddresses(self, request, context):
        return messages.Lines(lines=map(repr, self.addresses[request.name]))

    @scheduled
    def note(self, text: str):
        self.stamps.append(stamp(text))

    @scheduled
    def jam(self, name: str):
        self.stamps.append(stamp("undone"))
        raise KeyError(name)

    @scheduled
    def confirm(self, name: str, call_id: str):
        self.delivered[name] = call_id

    @scheduled
    def shred(self, part: str):
        pass

    @scheduled(every=1)
    def make_round(self):
        self.rounds.append(stamp("round"))

    @scheduled(every="0 3 * * *", tz="Europe/Berlin")
    def sweep(self):
        pass

    @task(timeout=CENTURY_S)
    def sort(self, call: TaskCall, name: str):
        self.note.schedule(f"{name} is sorted")

    @task(timeout=CENTURY_S, backoff=[CENTURY_S])
    def bounce(self, call: TaskCall, name: str):
        raise ConnectionError(name)

    @task(timeout=CENTURY_S)
    def lose(self, call: TaskCall, name: str):
        threading.Event().wait()

    @task(timeout=CENTURY_S)
    def mislay(self, call: TaskCall, name: str):
        threading.Event().wait()

    @task(timeout=2, backoff=[0.1])
    def deliver(self, call: TaskCall, name: str):
        if ROADS_ARE_OPEN not in os.environ:
            threading.Event().wait()
        self.confirm.schedule(name, str(call.id))
