"""A collapsed text with a Copy button, for pages that have no other script."""

from __future__ import annotations

from base64 import b64encode
from hashlib import sha256
from pathlib import Path
from typing import Final

from markupsafe import Markup

_SCRIPT: Final = Path(__file__).with_suffix(".js").read_text()
SCRIPT_POLICY: Final = f"script-src 'sha256-{b64encode(sha256(_SCRIPT.encode()).digest()).decode()}'"
"""What a page's content security policy must have for the button to work."""
_HTML: Final = Markup(
    '<details><summary>{} <button type="button" hidden>Copy</button></summary>'
    "<pre>{}</pre><script>{}</script></details>"
)


def copy_box(title: str, text: str) -> Markup:
    return _HTML.format(title, text, Markup(_SCRIPT)) if text else Markup()
