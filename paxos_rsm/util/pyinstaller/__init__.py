"""The hooks that PyInstaller finds by an entry point. They let a frozen application start servers."""

import os


def hook_folders() -> list[str]:
    return [os.path.dirname(__file__)]
