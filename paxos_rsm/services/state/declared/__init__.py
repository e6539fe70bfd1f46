"""The declared state of a service that has no ``dump`` and ``load``.

Three rules hold everywhere in this package:

1. **A value is written by its own class, never by its annotation.** Annotations only say which classes a dump may name.
   They also form the *shape*, by which a member notices that the code has changed the state.
2. **Whatever is dumped must load**, because the log is dropped after a snapshot. So the writer refuses all that the
   reader could not rebuild.
3. **The format is permanent.** docs/reference/state-format.md specifies it.

Each module imports only those below it::

    edit_limits       what only the dry run of an edit checks
    edits             plans and makes an administrator's change
    edit_values       builds the new value of an edit from JSON
    places            finds and shows one part of a state
    dumps             dumps a service, and decides whether a dump loads, migrates or is refused
    declaration       what a service's class declares
    marked_methods    the pending calls of the methods with @scheduled or @task
    values            saves values outside a dump
    constants         the values in a class that no command may change
    additions         loads an old dump quickly if its classes have only gained fields
    migration         converts an old dump
    renames           the migrations that are a dict of new names
    defaults          what an old instance gets for a field that it lacks
    placeholders      recognizes a default that no new instance keeps
    enum_values       the enums whose values are stored instead of their names
    value_hash        hashes the values of a dump
    writer, reader    a state to JSON's values, and back
    fit               compares a migrated value with its annotation
    classes           the classes that annotations reach, and their types as text
    message_*         protobuf messages: their shared parts, and their fields to nodes and back
    records           takes the instances of the user's classes apart, and rebuilds them
    annotations       reads the annotations of a class
    text_values       URLs, IP addresses, paths and time zones
    built_in          the classes that need no declaration
    saved_record      an instance without its class
    document          the bytes of a dump
    calls_type        the type of pending calls, as text
    shape             compares two shapes
    versions          derives a version, and advises to raise it
    problems          the errors of this package
"""
