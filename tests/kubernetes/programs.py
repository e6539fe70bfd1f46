"""Finds the programs of Kubernetes."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest


def program(name):
    """Returns the path of ``kube-apiserver``, or of a program beside it or in PATH. Skips the test if there is none."""
    server = shutil.which(os.environ.get("KUBE_APISERVER") or "kube-apiserver")
    if server is None:
        pytest.skip("needs kube-apiserver: make test-kubernetes KUBE_APISERVER=path")
    found = (
        server
        if name == "kube-apiserver"
        else shutil.which(Path(server).with_name(name)) or shutil.which(name)
    )
    if found is None:
        pytest.skip(f"needs {name}, beside kube-apiserver or in PATH")
    return Path(found).absolute()


def kubernetes_version():
    """Returns the version of the API server, such as ``v1.34.3``."""
    return subprocess.check_output([program("kube-apiserver"), "--version"], text=True).split()[-1]
