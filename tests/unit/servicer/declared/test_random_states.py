"""Random states of every supported class, with sharing and cycles. A failure names its seed."""

import os
import subprocess
import sys
from collections import deque
from types import SimpleNamespace

import pytest

from tests.project.sources import ROOT
from tests.support.declared_states import (
    Box,
    Crate,
    Holder,
    Label,
    MigratedHolder,
    RandomState,
    dump,
    hash_of_dumps,
    load,
    matched_objects,
)

SEEDS = 300
HASH_OF_DUMPS = "46b2025b7c531ef83f2755afa20b24de7e16c67b682260b8758a250936829fbf"
"""The same on every version of Python and protobuf. It may change only with RandomState."""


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


@pytest.mark.parametrize(("cls", "version"), [(Holder, 1), (MigratedHolder, 1), (MigratedHolder, 2)])
def test_a_restored_state_behaves_like_the_live_one(cls, version):
    for seed in range(SEEDS):
        try:
            live = RandomState(seed).holder()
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


def test_the_dumps_never_change():
    assert hash_of_dumps(SEEDS) == HASH_OF_DUMPS


@pytest.mark.slow
@pytest.mark.parametrize(("hash_seed", "protobuf"), [("1", "upb"), ("2", "python")])
def test_other_processes_write_the_same_dumps(hash_seed, protobuf):
    environment = os.environ | {
        "PYTHONHASHSEED": hash_seed,
        "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": protobuf,
    }
    command = [sys.executable, "-m", "tests.support.declared_states", str(SEEDS)]
    assert subprocess.check_output(command, env=environment, cwd=ROOT, text=True) == HASH_OF_DUMPS
