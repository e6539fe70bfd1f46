"""Pickles one result of each class. Each field holds its own name, so a change in their order shows."""

import pickle
from dataclasses import fields, is_dataclass
from importlib import import_module

from paxos_rsm import client


def result_classes() -> list[type]:
    """Returns the client's exported data classes, and the parts of an overview."""
    exported = [getattr(client, name) for name in client.__all__]
    parts = vars(import_module(client.Overview.__module__)).values()
    return list(dict.fromkeys(each for each in (*exported, *parts) if is_dataclass(each)))


def pickled_results() -> bytes:
    """Returns a pickled list of pairs: a result, and the names of its fields."""
    names = {cls: [field.name for field in fields(cls)] for cls in result_classes()}
    return pickle.dumps([(cls(*each), each) for cls, each in names.items()], 4)
