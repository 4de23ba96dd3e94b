"""Prepares pages for the site: removes test annotations, and adds the parts that are generated from the code."""

import re

from mkdocs.structure.pages import Page

from raftstorm.harness.cli.app import cli
from raftstorm.harness.cli.manual import with_help, with_tables

ANNOTATED_FENCE = re.compile(r"^(```\w+) (?:file|exit|quiet)=\S+$", re.MULTILINE)
"""The start of a code block that tests run. The Markdown parser does not recognise it with its annotation."""


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    markdown = with_tables(ANNOTATED_FENCE.sub(r"\1", markdown))
    return with_help(markdown, cli) if page.file.src_uri == "reference/cli.md" else markdown
