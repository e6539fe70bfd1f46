"""Random states of every supported class, with sharing and cycles. A failure names its seed."""

import os
import subprocess
import sys
from collections import deque
from dataclasses import field, make_dataclass
from decimal import Decimal
from pathlib import PurePosixPath
from types import SimpleNamespace
from typing import Any

import pydantic
import pytest

from tests.project.sources import ROOT
from tests.support.declared_states import (
    Box,
    Color,
    Crate,
    Holder,
    Label,
    Link,
    MigratedHolder,
    MigratedTextHolder,
    Note,
    Pair,
    RandomState,
    RandomTextState,
    Right,
    Stamp,
    TextHolder,
    Versioned,
    dump,
    hash_of_dumps,
    load,
    matched_objects,
    results_of_run,
)

SEEDS = 300
HASH_OF_DUMPS = "46b2025b7c531ef83f2755afa20b24de7e16c67b682260b8758a250936829fbf"
"""The same on every version of Python and protobuf. It may change only with RandomState."""
HASH_WITH_TEXTS = "df1ad450164425d93f5c110edb0178ff11662e4ec026f6d29cf8141fad816258"


def change(value, number):
    """Does what a command might do."""
    if isinstance(value, list | deque):
        value.append(number)
    elif isinstance(value, dict):
        assert all(key in value for key in value)
        value[f"new {number}"] = len(value)
    elif isinstance(value, set):
        value.add(number)
    elif isinstance(value, Box | SimpleNamespace):
        value.content = number
    elif isinstance(value, Crate):
        value.count = number
    elif isinstance(value, Label):
        value.text += str(number)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("states", "cls", "version"),
    [
        (RandomState, Holder, 1),
        (RandomState, MigratedHolder, 1),
        (RandomState, MigratedHolder, 2),
        (RandomTextState, TextHolder, 1),
        (RandomTextState, MigratedTextHolder, 1),
    ],
)
def test_a_restored_state_behaves_like_the_live_one(states, cls, version):
    for seed in range(SEEDS):
        try:
            live = states(seed).holder()
            data = dump(live)
            restored = load(cls, data, version)
            assert dump(restored) == data

            for number, pair in enumerate(matched_objects(live.value, restored.value)):
                for each in pair:
                    change(each, number)

            matched_objects(live.value, restored.value)
            assert dump(restored) == dump(live)
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise


def grown_holder(**body):
    """Returns a service in which all classes with fields have gained some."""
    numbers = field(default_factory=lambda: {1: [Decimal("1.5")], 2: Label(text="new")})
    classes = [
        make_dataclass(
            "Box",
            [("first", int, 7), ("content", Any, None), ("more", Any, numbers), ("items", list[Any], None)],
        ),
        make_dataclass(
            "Key", [("name", Any), ("zone", tuple, ("north", Color.RED))], frozen=True, slots=True
        ),
        pydantic.create_model("Note", __base__=Note, tags=(list[str], ["new"])),
        pydantic.create_model("Stamp", __base__=Stamp, place=(PurePosixPath, PurePosixPath("/"))),
    ]
    kept = [Color, Right, Pair, Link, Crate, *TextHolder.state_classes]
    body |= {
        "__annotations__": {"value": Any, "added": set[int]},
        "added": {1},
        "state_classes": classes + kept,
    }
    return type("Grown", (Versioned,), {"code_version": 2, "oldest_compatible_version": 2, **body})


@pytest.mark.slow
def test_added_fields_load_like_a_conversion_but_without_one():
    quick = grown_holder()
    converted = grown_holder(migrations={2: lambda state: state})
    for seed in range(SEEDS):
        data = dump(RandomTextState(seed).holder())
        results = results_of_run(quick, data)
        assert len(results) == 1, f"seed {seed}"
        assert dump(load(quick, data)) == dump(load(converted, data)), f"seed {seed}"


def test_the_states_have_sharing_long_chains_and_parts_of_messages():
    dumps = b"".join(dump(RandomState(seed).holder()) for seed in range(SEEDS))
    for mark in (
        b'{"$ref":',
        b'"objects":',
        b'".crate.Label","$id"',
        b'"$absent"',
        b'"$unknown"',
        b'"$extra"',
    ):
        assert dumps.count(mark) >= 3, mark


@pytest.mark.slow
def test_the_dumps_never_change():
    assert hash_of_dumps(SEEDS, RandomState) == HASH_OF_DUMPS
    assert hash_of_dumps(SEEDS, RandomTextState) == HASH_WITH_TEXTS


@pytest.mark.slow
@pytest.mark.parametrize(("hash_seed", "protobuf"), [("1", "upb"), ("2", "python")])
def test_other_processes_write_the_same_dumps(hash_seed, protobuf):
    environment = os.environ | {
        "PYTHONHASHSEED": hash_seed,
        "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": protobuf,
    }
    command = [sys.executable, "-m", "tests.support.declared_states", str(SEEDS)]
    hashes = subprocess.check_output(command, env=environment, cwd=ROOT, text=True)
    assert hashes.split() == [HASH_OF_DUMPS, HASH_WITH_TEXTS]
