"""Fuzzing: feeds every decoder of paxos_rsm with invalid input.

A *target* (target.py) is one kind of input from outside: bytes from the network, the disk, a snapshot or a setting.
It creates real inputs, lists the errors that are allowed, and decodes. The result must be a value or one of these
errors. The targets are in targets_*.py, and ``targets.TARGETS`` lists them.

Inputs are mutations of real ones (mutate.py). Edits of bytes and of protobuf fields are mixed, so that most inputs
get past the parser. If a checksum would reject every mutation, the target corrects it for half of them.

Requests to a server need no targets: targets_calls.py draws whole calls from the descriptors of all services. Only
decoders with a second way to the same result, which a whole call cannot compare, have their own.

``python -m tests.campaigns.fuzz --inputs 1000000`` (``make fuzz``) uses all cores and prints a table. test_fuzz.py
plays a part of it in ``make test-slow``. test_complete.py fails if no input reaches a decoder.
"""
