import ast
import inspect

from paxos_rsm import errors


def test_every_error_has_our_base_and_says_what_it_means():
    assert "Compacted" in errors.__all__
    for name in errors.__all__:
        error = getattr(errors, name)
        assert issubclass(error, errors.PaxosRsmError), name
        assert error.__doc__, name


def test_the_errors_of_python_catch_what_their_names_say():
    for ours, python in (
        (errors.InvalidArgument, ValueError),
        (errors.Unavailable, ConnectionError),
        (errors.DeadlineExceeded, TimeoutError),
    ):
        error = ours("why")
        assert isinstance(error, python)
        assert (str(error), error.args) == ("why", ("why",))


def test_an_expired_session_is_an_unknown_outcome():
    assert issubclass(errors.SessionExpired, errors.UnknownOutcome)


def test_type_checkers_find_every_name():
    """Type checkers read ``__all__`` without running the module."""
    lists = [each.value for each in ast.parse(inspect.getsource(errors)).body if isinstance(each, ast.Assign)]
    assert ast.literal_eval(lists[0]) == sorted(
        name for name, value in vars(errors).items() if inspect.isclass(value)
    )
