"""What type checkers and editors know of the methods of replicated objects.

At run time, a command is a plain function, and the classes of this module have no effect.
"""

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, TypeVar, overload

S_co = TypeVar("S_co", covariant=True)
P = ParamSpec("P")
R_co = TypeVar("R_co", covariant=True)


class AsyncStub:
    """Tells type checkers that a class's methods must be awaited, as they are through an AsyncClient or a Server.

    ::

        class AsyncInventory(Inventory, AsyncStub): ...

        shop = client.object(AsyncInventory).methods
        await shop.add("bolt", 3)
    """


class Declared(Generic[S_co, P, R_co]):
    """A command or query: its arguments and result."""

    if TYPE_CHECKING:

        @overload
        def __get__(self, instance: None, owner: object) -> Callable[Concatenate[S_co, P], R_co]: ...
        @overload
        def __get__(self, instance: AsyncStub, owner: object) -> Callable[P, Coroutine[Any, Any, R_co]]: ...
        @overload
        def __get__(self, instance: object, owner: object) -> Callable[P, R_co]: ...
        def __get__(self, instance: Any, owner: Any) -> Any: ...
