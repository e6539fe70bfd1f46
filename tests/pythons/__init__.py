"""Servers with different versions of Python form one cluster.

``make test-pythons`` makes an environment for each version on this machine, and names their interpreters in
TEST_PYTHONS. ``stored_forms/`` has what the release 69337e1c stored for ``shop.py`` under each version.
To add a version, store the output of ``python -m tests.pythons.played forms``, and name it in ``pyproject.toml``.
"""

import os
import sys
from pathlib import Path

PYTHONS = [sys.executable, *map(os.path.abspath, os.environ.get("TEST_PYTHONS", "").split())]
STORED_FORMS = Path(__file__).parent / "stored_forms"
