"""Measures the Python heap. Unlike resident memory, it shows a leak of a few bytes per operation, and its type."""

import gc
import json
import os
import sys
import traceback
from collections import Counter
from pathlib import Path

TYPES_MAX = 40


def heap_bytes():
    """Returns the bytes of all reachable objects, by the name of their type."""
    gc.unfreeze()
    while gc.collect():  # finalizers may leave more garbage
        pass
    waiting = gc.get_objects()
    sizes, seen = Counter(), set()
    while waiting:
        each = waiting.pop()
        if id(each) not in seen:
            seen.add(id(each))
            sizes[type(each).__name__] += sys.getsizeof(each, 0)
            waiting += gc.get_referents(each)
            if issubclass(type(each), dict):
                waiting += dict.keys(each)  # the collector does not visit keys that are strings
    largest = Counter(dict(sizes.most_common(TYPES_MAX)))  # the next measurement counts this result, too
    largest["other"] = sizes.total() - largest.total()
    return largest


def report_heap(folder):
    """Writes the heap to ``folder/PID.json``. A child does the work, so this process continues undisturbed."""
    path = Path(folder) / f"{os.getpid()}.json"
    if child := os.fork():
        os.waitpid(child, 0)
        return
    try:
        if not os.fork():
            path.with_suffix(".new").write_text(json.dumps(heap_bytes()))
            path.with_suffix(".new").replace(path)
    except Exception:
        traceback.print_exc()
    finally:
        os._exit(0)
