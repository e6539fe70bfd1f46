"""Declares what a class will lose."""


class Retired:
    """Commands and attributes that will be removed. Declare it in the class, under any name.

    ::

        class Inventory(Replicated):
            colours: dict[str, str]
            old = Retired("paint", "colours")

            @command
            def paint(self, item: str, colour: str) -> None: ...

    Once all servers have this version of the class, clients can no longer call these commands, and snapshots omit these
    attributes. You can then remove them from the class, along with the ``Retired`` line. Existing timers still call a
    retired command.
    """

    def __init__(self, *names: str) -> None:
        self.names = names
