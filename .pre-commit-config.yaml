# `make hooks` installs it. The hooks are the make targets, so that a commit, CI and a developer all ask the same tools
# of the same versions, and nothing is fetched from anywhere.
default_install_hook_types: [pre-commit]
repos:
  - repo: local
    hooks:
      - id: lint
        name: formatting and lint
        entry: make lint
        language: system
        types_or: [python, pyi]
        pass_filenames: false
      - id: types
        name: mypy --strict
        entry: make types
        language: system
        types_or: [python, pyi]
        pass_filenames: false
      - id: layers
        name: imports point down only
        entry: make layers
        language: system
        types_or: [python]
        pass_filenames: false
      - id: check-gen
        name: generated stubs agree with the protos
        entry: make check-gen
        language: system
        files: ^(protos/|paxos_rsm/v1/|tools/gen_protos\.py$|pyproject\.toml$)
        pass_filenames: false
      - id: house
        name: the rules of the house
        entry: .venv/bin/pytest -q tests/project/test_house.py
        language: system
        pass_filenames: false
