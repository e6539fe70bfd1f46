"""How the user's uncaught exception leaves a step or a query."""


class StepFailed(Exception):
    """The user's code has raised ``error``, which is not fatal. ``result`` is what its caller gets."""

    def __init__(self, error: Exception, result: bytes = b"") -> None:
        super().__init__()
        self.error = error
        self.result = result
