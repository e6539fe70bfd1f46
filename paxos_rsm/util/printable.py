"""Makes text that others wrote safe for one line of a log or a terminal."""


def printable(text: str) -> str:
    """Replaces line breaks, terminal codes and other characters that cannot be printed by Python's escapes."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)
