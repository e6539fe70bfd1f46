"""Hooks of MkDocs that turn the manual, which is written to be read in the repository, into a site."""

import os
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel

ROOT = Path(__file__).resolve().parent.parent
DOCS, MERMAID = ROOT / "docs", ROOT / "build/node_modules/@mermaid-js/tiny/dist/mermaid.tiny.js"
LINK = re.compile(r"(?<=\]\()(?!\w+:)[^)\s#]+(?=(?:#[^)\s]*)?\))")


def address(path: Path) -> str:
    """Returns the place of a file in the site. Each file or folder outside docs/ gets a page under repository/."""
    if path.is_relative_to(DOCS):
        return (path / "README.md" if path.is_dir() else path).relative_to(DOCS).as_posix()
    name = (
        path.relative_to(ROOT).as_posix().replace(".", "_")
    )  # MkDocs gives names with dots special meanings
    return f"repository/{name}.md"


def as_markdown(path: Path) -> str:
    if path.suffix == ".md":
        return path.read_text(encoding="utf-8")
    if path.is_dir():
        body = "\n".join(
            f"- [`{name}`]({name})" for name in sorted(os.listdir(path)) if name != "__pycache__"
        )
    else:
        body = f"`````{path.suffix[1:]}\n{path.read_text(encoding='utf-8')}`````"
    return f"---\nsearch: {{exclude: true}}\n---\n# `{path.relative_to(ROOT)}`\n\n{body}"


def on_config(config: MkDocsConfig) -> None:
    """Takes the navigation from the index's contents: a section for each heading, and a page for each item."""
    contents = (DOCS / "index.md").read_text(encoding="utf-8").partition("\n## Contents\n")[2]
    config.nav = [{"Introduction": "index.md"}]
    for section in contents.split("\n### ")[1:]:
        items = re.findall(r"^- \[(.+?)\]\((.+?)\)", section, re.MULTILINE)
        pages = [{title: address((DOCS / link).resolve())} for title, link in items]
        config.nav.append({section.partition("\n")[0]: pages})


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Adds a page for everything outside docs/ that a link leads to, and Mermaid if ``make docs`` could fetch it."""
    paths = sorted(DOCS.rglob("*.md"))
    for path in paths:  # the list grows

        def relinked(link: re.Match[str], path: Path = path) -> str:
            target = ((path if path.is_dir() else path.parent) / link[0]).resolve()
            if target.exists() and not target.is_relative_to(DOCS) and target not in paths:
                paths.append(target)
            return os.path.relpath(address(target), os.path.dirname(address(path)) or ".")

        text = as_markdown(path)
        file = files.get_file_from_path(address(path))
        if file is None:
            file = File.generated(config, address(path), content="", inclusion=InclusionLevel.NOT_IN_NAV)
            files.append(file)
        file.content_string = LINK.sub(relinked, text) if path.suffix == ".md" or path.is_dir() else text
    if MERMAID.exists():  # otherwise the theme loads it from a CDN
        files.append(File.generated(config, "mermaid.js", abs_src_path=str(MERMAID)))
        config.extra_javascript.append("mermaid.js")
