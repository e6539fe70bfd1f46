"""A pytest plugin that lists the project's files that the tests open, and the folders of the manual that they search.

Many tests compare the product with a page of the manual. A list of them that is kept by hand would be out of date soon.
The plugin sees the test processes and their forks. A piece must name what only other programs read.
"""

import os
import sys
from pathlib import Path
from typing import Any

VARIABLE = "CHECKS_OPENED_FILE"
"""Names the file to which the plugin appends the paths, relative to the project's root."""


def observe(root: Path, output: str) -> None:
    descriptor = os.open(output, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    # Hypothesis reads the source of every loaded module, so also that of this plugin.
    seen = {f"{root}/tools/checks/{name}.py" for name in ("__init__", "observer")}
    prefixes = {"open": f"{root}/", "os.scandir": f"{root}/docs/", "os.listdir": f"{root}/docs/"}

    def hook(event: str, arguments: tuple[Any, ...]) -> None:
        if event not in prefixes or not isinstance(arguments[0], str | os.PathLike):
            return
        try:
            path = os.path.abspath(os.fsdecode(arguments[0]))
        except OSError:  # a test has deleted its working directory
            return
        if path not in seen and f"{path}/".startswith(prefixes[event]):
            seen.add(path)
            file = Path(path).relative_to(root)
            if file.parent.name == "__pycache__":  # an import that finds compiled code opens no source
                file = file.parent.parent / f"{file.name.partition('.')[0]}.py"
            os.write(descriptor, os.fsencode(f"{file}\n"))

    sys.addaudithook(hook)


# At import, because conftest.py is loaded before most hooks of pytest.
if VARIABLE in os.environ:
    observe(Path(__file__).resolve().parents[2], os.environ[VARIABLE])
