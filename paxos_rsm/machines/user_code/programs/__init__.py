"""Identifies the code of a user's state machine (protocol.md, "Programs"). No release may change these hashes.

``format.py`` defines a program and compares two, and ``parts.py`` decides what belongs to the program of a class.
It finds files with ``modules.py`` and ``libraries.py``, and reads them with ``source_text.py``.
``pinning.py`` is the import hook that keeps a running server on the source that it has hashed.
"""

from paxos_rsm.machines.user_code.programs.format import MARK, differences
from paxos_rsm.machines.user_code.programs.parts import program_of, source_hash
from paxos_rsm.machines.user_code.programs.pinning import pinned_sources

__all__ = ["MARK", "differences", "pinned_sources", "program_of", "source_hash"]
