"""Declares the attributes, fields and commands that are being removed from a class."""


class Retired:
    """Names whose stored data may be dropped. Declare it in the class, under any name.

    ::

        class Inventory(Replicated):
            items: dict[str, Item]
            old = Retired("colours", "Item.weight")

    A server refuses a class that lacks a stored attribute, field or enum member, unless the class retires it. The class
    need not have the name, so an earlier version can retire what a later one added. Once all servers have this version
    of the class, the data is gone and you can remove the ``Retired`` line. But if a retired field is in the arguments
    of a timer or lease, keep the line until the last of those has ended. Likewise, keep it while callers still set
    the field, or the servers refuse their calls.

    You can also retire a command. Clients can then no longer call it, but pending timers still do.
    """

    def __init__(self, *names: str) -> None:
        self.names = names
