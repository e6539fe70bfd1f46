"""For tests with a list of calls that must fail."""


def raised(kind, call, *arguments, **named):
    """Returns the message of the error of this kind that a call raises, or an empty text if it raises none."""
    try:
        call(*arguments, **named)
    except kind as error:
        return str(error)
    return ""
