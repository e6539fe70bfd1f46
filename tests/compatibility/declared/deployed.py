"""Version 2 as it is deployed today. Changed code on an old cluster must say which aborts keep their changes."""

from tests.compatibility.declared import version_2


class Museum(version_2.Museum):
    keep_changes_on_abort = ()
    __annotations__ = version_2.Museum.__annotations__  # `Describe` lists these
