"""Prepares pages for the site: removes test annotations, and appends every command's --help to reference/cli.md."""

import re
from collections.abc import Iterator

import click
from mkdocs.structure.pages import Page

from raftstorm.harness.cli.app import cli

ANNOTATED_FENCE = re.compile(r"^(```\w+) (?:file|exit|quiet)=\S+$", re.MULTILINE)
"""The start of a code block that tests run. The Markdown parser does not recognise it with its annotation."""


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    markdown = ANNOTATED_FENCE.sub(r"\1", markdown)
    if page.file.src_uri != "reference/cli.md":
        return markdown
    root = click.Context(cli, info_name="raftstorm", terminal_width=90, **cli.context_settings)
    return "\n".join([markdown, *help_sections(root)])


def help_sections(context: click.Context) -> Iterator[str]:
    yield f"## {context.command_path}\n\n```text\n{context.get_help()}\n```\n"
    if isinstance(group := context.command, click.Group):
        for name in group.list_commands(context):
            command = group.get_command(context, name)
            assert command is not None
            yield from help_sections(click.Context(command, info_name=name, parent=context))
