"""Runs the code of another checkout, to compare two versions within one run.

This module must not import paxos_rsm, because a worker process imports it before it has chosen its version.
"""

import argparse
import sys
from pathlib import Path


def add_beside(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--beside",
        type=checkout,
        action="append",
        default=[],
        metavar="CHECKOUT",
        help="also measure the code in this directory, in a column with its name (repeatable)",
    )


def checkout(text: str) -> Path:
    if not Path(text, "paxos_rsm").is_dir():
        raise argparse.ArgumentTypeError(f"{text} does not contain the package paxos_rsm")
    return Path(text).resolve()


def import_from(directory: Path) -> None:
    sys.path.insert(0, str(directory))
