"""Decides which values are secrets, and masks them in what this process stores or prints.

Secrets are the values of secret-looking variables and parameters, and whatever a backend registers. Each becomes
`[masked NAME]`. A *distinctive* value is replaced everywhere. An ordinary word or number could also be a key in
run.json or part of a timestamp, so it is replaced only in *foreign* text: logs and errors of servers and clients.
A value that is too short for that, or that is also a public word, is replaced there only where its name precedes it.

secret_names.py says which names look secret, and escapes.py finds a value however its characters are escaped.
"""

from __future__ import annotations

import base64
import os
import re
from collections.abc import Iterable, Mapping
from functools import cache, cached_property, partial
from itertools import chain, count
from typing import Any, AnyStr, Final, NamedTuple
from urllib.parse import unquote

from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.escapes import Value, search
from raftstorm.results.storage.secret_names import VARIANT, is_plural, looks_secret

MIN_LENGTH: Final = 6
MIN_LINE_LENGTH: Final = 12
"""The lines of a longer secret, such as a private key, and the items of a list of keys are masked one by one."""
_ACL_RULES: Final = re.compile(r"""\buser["', \t]+[^\s"',]+["', \t]+(?:on|off|reset)\b.*""")
_ACL_PASSWORD: Final = re.compile(r"""(?<=['"]>)(?!\$)[^'"]+|(?<=[ \t\\]>)(?![$/&>])[^\s'"]+""")
"""Redis gives a user its password as in `user app on >password`."""
_URL_PASSWORD: Final = re.compile(r"://[^\s/:@]*:([^\s/@]+(?:@\w+)?)@")
_ORDINARY: Final = re.compile(rb".{,7}|[A-Za-z][a-z_ -]{,14}|[\d.]{,19}")
_PATH: Final = re.compile(r"\.{,2}(?:/[a-z0-9_.-]+)+/?")
_DATA_KEY: Final = re.compile(
    rf"(?!.*(API|SECRET|ACCESS|PRIVATE|MASTER|PASSW|PASSPHRASE|CREDENTIAL|KEY_?\d+$)).*KEYS?{VARIANT}*", re.IGNORECASE
)
"""In code, a name such as LOCK_KEY names data, which a history must keep."""
_MASK: Final = re.compile(r"\[masked ([\w.-]+)\]")
_NAME: Final = r"[\w.-]{1,80}+"
_VALUE: Final = re.compile(r"""(?P<quote>["'])?(?P<value>(?(quote)(?:\\.|(?!(?P=quote)).)|[^\s"'])+)""")
_ASSIGNMENT: Final = (
    rf"""(?<![\w.-])(?P<name>{_NAME})(?:["']]?)?(?:: str|[ \t]{{,40}}) ?[=:]>?[ \t]{{,40}}"""
    r"""(?:[\w.]{1,40}\(["']\w{1,80}["'], ?)?(?:[brf](?=["']))?"""  # the default in getenv("NAME", "value")
)
_LINE_SETTING: Final = re.compile(
    rf"""(?m)^(?P<indent>[ \t]*+)(?:[#{{-] ?)?["']?(?P<name>{_NAME})["']?(?!=["'])(?:[ \t]*+[=:,]>?|[ \t])[ \t]*+"""
)
_OTHER_PASSWORD: Final = re.compile(
    r"""( <\w{,40}(?:password|secret)> | (?:password|identified\ by)\ ' | Bearer\  | auth-pass\ \S{1,80}\ +
        | password</name>\s{,40}<value> | -\w{,20}pass(?:word)?["'],\ ?["'] | sentinel-pass\ + | :\ Basic\ +
        | auth=\([^,()]{1,80},\ ?["']
        | ["'](?:\w{1,20}=[^\s"',]{1,80}[ ;]){,9}password=  # a connection string within code
        | :(?=[^\s:@]{1,80}@(?:tcp|unix)\()
        | \b(?:redis|valkey|keydb)-cli\b[^\n;&|]{,200}?\ -a\ +["']?
        | \b(?:mysql|mariadb)[\w-]{,10}\ (?:[^\n;&|]{,200}?\ )?(?-i:-p)["']?
        | \bmongo\w{,10}\ (?:[^\n;&|]{,200}?\ )?-p\ +["']?
        | (?:\ -u|\ --user)[\ =]["']?[a-z][\w.-]{,80}:(?=\S{6})  # as for curl, but not as in `--user redis:redis`
        ) (?![$\[{%]) ((?:(?!@(?:tcp|unix)\()[^\s"'<;])+)""",
    re.IGNORECASE | re.VERBOSE,
)
"""The usual ways to write a password without assigning it to a name."""
_DIRECTIVE: Final = rf"(?m)(?:^[ \t]*+| --?)(?P<name>{_NAME})[ \t]++(?![-=:])"
_PASSWORD_SETTING: Final = re.compile(r"(?:pass|pwd?|auth|accesskey|privatekey)$", re.IGNORECASE)
_NO_SECRET: Final = re.compile(
    r"(?:true|false|yes|no|on|off|none|enabled|disabled|\d{,3})$|\$(?:\(|\{\w+\}|(?-i:[A-Z_\d]+\b))|\[masked",
    re.IGNORECASE,
)
_AFTER_NAME: Final = rb"""\\?["']?(?:[ \t]*[=:,][ \t]*|[ \t]+)\\?["']?"""


class Setting(NamedTuple):
    name: str
    value: str


class Secrets:
    def __init__(self) -> None:
        self._values: dict[str, str] = {}
        self._foreign = _Masks({})
        self._distinctive = _Masks({})
        self._spelled_out: set[bytes] = set()
        """The values in `_foreign` that the user's files contain, as opposed to those that come from variables."""
        self._after_names: dict[Setting, re.Pattern[bytes]] = {}
        """For each value that may not be masked by itself, a pattern that finds it after its name or in a URL."""

    def add(self, name: str, value: str) -> None:
        name, value = _label(name), value.strip()
        pieces = value.splitlines()
        if is_plural(name):
            pieces += re.findall(r"""[^\s,;"'\[\]]+""", value)
        lines = [line for line in map(str.strip, pieces) if len(line) >= MIN_LINE_LENGTH]
        if len(value) >= MIN_LENGTH:
            self._values.setdefault(name, value)
            masks = {text: f"[masked {name}]".encode() for part in (value, *lines) for text in _encodings(part)}
            self._use(masks | self._foreign.by_value)

    def add_settings(self, settings: Iterable[Setting], public: str = "") -> None:
        """Registers secrets that were found in a configuration. One that is part of the `public` text stays there."""
        known = set(self._foreign.by_value)
        for name, value in dict.fromkeys(settings):
            if not value.strip() or _NO_SECRET.match(value) or _PATH.fullmatch(value):
                continue
            if _encode(value) not in self._foreign.by_value and value not in public:
                self.add(self._unused_label(name), value)
            if _encode(value) not in self._distinctive.by_value:
                self._mask_after_name(Setting(name, value))
        self._spelled_out |= self._foreign.by_value.keys() - known

    def _unused_label(self, name: str) -> str:
        """A replay restores a value by its label, so two values cannot share one."""
        labels = chain([_label(name)], (_label(f"{name}.{number}") for number in count(2)))
        return next(label for label in labels if label not in self._values)

    def _mask_after_name(self, setting: Setting) -> None:
        name, value = re.escape(_encode(setting.name)), re.escape(_encode(setting.value))
        before = rb"(?i:%b)%b|://[^\s/:@]*:(?=%b@)" % (name, _AFTER_NAME, value)
        self._after_names[setting] = re.compile(rb"(%b)%b(?![\w-])" % (before, value))

    def add_variables(self, variables: Mapping[str, str]) -> None:
        """Registers the variables whose names look secret, and the passwords in URLs."""
        for name, value in variables.items():
            if looks_secret(name) and not _is_harmless(value):
                self.add(name, value)
            for password in _URL_PASSWORD.findall(value):
                self.add(f"{name}.password", password)
                self.add(f"{name}.password", unquote(password))

    def add_parameter(self, name: str, value: str) -> None:
        """Registers a parameter whose name looks secret. After its name, even an ordinary word is masked."""
        if looks_secret(name) and not _NO_SECRET.match(value) and self.mask(value) == value:
            self.add(name, value)
            self._values[name] = value
            masks = dict.fromkeys(_encodings(f"{name}={value}"), f"{name}=[masked {name}]".encode())
            self._use(self._foreign.by_value | masks)

    def declare_public(self, text: str) -> None:
        """Stops masking the ordinary words in a text that is not secret, such as "postgres" in an image's name.

        Masking them could hide a log line that a checker looks for."""
        public = _encode(text)
        masks, distinctive = self._foreign.by_value, self._distinctive.by_value
        self._use({key: mask for key, mask in masks.items() if key in distinctive or key not in public})

    def _use(self, masks: Mapping[bytes, bytes]) -> None:
        self._foreign = _Masks(masks)
        self._distinctive = _Masks({key: mask for key, mask in masks.items() if not _ORDINARY.fullmatch(key)})

    def mask(self, text: AnyStr, *, foreign: bool = False, keep_length: bool = False) -> AnyStr:
        masks = self._foreign if foreign else self._distinctive
        after_names = self._after_names if foreign else {}
        if not masks.by_value and not after_names:
            return text
        data = _encode(text) if isinstance(text, str) else text
        data = masks.apply(data, keep_length=keep_length)
        for setting, pattern in after_names.items():
            if _encode(setting.value) in data:
                data = pattern.sub(rb"\1[masked %b]" % _label(setting.name).encode(), data)
        return data.decode("utf-8", "surrogatepass") if isinstance(text, str) else data

    def mask_variables(self, data: bytes) -> bytes:
        """Masks for a digest. A secret that a file spells out is part of that file, so changing it is a change."""
        masks = self._foreign.by_value
        return _Masks({key: mask for key, mask in masks.items() if key not in self._spelled_out}).apply(data)

    def reveal(self, text: str) -> str:
        """Restores the secrets in a stored option, for a replay. Raises StoreError if one is not known here."""
        values = {name: self._values.get(name) or self._variable(name.upper()) for name in _MASK.findall(text)}
        if missing := [name for name, value in values.items() if not value]:
            variable, parameter = missing[0].removesuffix(".password"), text.partition("=")[0]
            variable = variable.upper() if variable == parameter else variable
            advice = f"add --param {parameter}=VALUE, or set {variable} in the environment"
            raise StoreError(f"The option {text!r} needs a secret: {advice}.")
        return _MASK.sub(lambda match: values[match[1]], text)

    def _variable(self, name: str) -> str:
        """Unlike `_values`, this has short secrets too."""
        return os.environ.get(name, "") if looks_secret(name) else ""


class _Masks:
    """The mask for each of some values."""

    def __init__(self, by_value: Mapping[bytes, bytes]) -> None:
        self.by_value = dict(sorted(by_value.items(), key=lambda item: -len(item[0])))
        """Longest first, because one value may contain another."""

    @cached_property
    def _values(self) -> list[Value]:
        return [*map(Value, self.by_value)]

    def apply(self, data: bytes, *, keep_length: bool = False) -> bytes:
        def mask_of(value: bytes, length: int) -> bytes:
            return b"*" * length if keep_length else self.by_value[value]

        present, escaped = search(data, self._values)
        if not present and not escaped:
            return data
        plain = re.compile(b"|".join(map(re.escape, present)))

        def mask_plain(text: bytes) -> bytes:
            return plain.sub(lambda match: mask_of(match[0], len(match[0])), text) if present else text

        parts, position = [], 0
        for start, end, value in escaped:
            parts += [mask_plain(data[position:start]), mask_of(value, end - start)]
            position = end
        return b"".join([*parts, mask_plain(data[position:])])


def _mask_whole_values(text: str, found_values: dict[str, str]) -> str:
    """In a file, a value extends to the end of its line, and over the more indented lines after it."""
    parts, position = [], 0
    for setting in _LINE_SETTING.finditer(text):
        name = setting["name"]
        if setting.start() >= position and is_secret_setting(name):
            value = re.compile(rf".*(?:\n+{setting['indent']}[ \t].*|(?<=\\)\n.*)*").match(text, setting.end())
            if value and not _NO_SECRET.match(bare := value[0].strip(" \t\r\n,;\"'")):
                parts += [text[position : value.start()], f"[masked {name}]"]
                position, found_values[bare] = value.end(), name
    return "".join(parts) + text[position:]


def is_secret_setting(name: str) -> bool:
    return (looks_secret(name) and name != "key") or bool(_PASSWORD_SETTING.search(name))


def mask_settings(
    text: str, found_values: dict[str, str] | None = None, *, is_code: bool = False, is_command: bool = False
) -> str:
    """Masks a command, a configuration or code for publication: also the values that it gives to secret names.

    `found_values` collects those with their names, so that later code also has them masked where it names none."""
    found_values = {} if found_values is None else found_values
    return mask(_mask_values(mask(text), found_values, is_code=is_code, is_command=is_command), foreign=True)


def find_secrets(text: str, *, is_code: bool = False, is_command: bool = False) -> list[Setting]:
    """Returns the secrets that a command, a configuration or code spells out."""
    found_values: dict[str, str] = {}
    _mask_values(text, found_values, is_code=is_code, is_command=True)
    if not (is_code or is_command):  # in a file, a value with spaces needs no quotes
        _mask_whole_values(text, found_values)
    for password in _URL_PASSWORD.findall(text):
        found_values.setdefault(unquote(password), "password")
    # Several lines are a section with further settings, unless they are a block scalar of YAML.
    found = [Setting(name, value) for value, name in found_values.items() if "\n" not in value or value[0] in "|>"]
    return [each for each in found if not (is_code and _DATA_KEY.fullmatch(each.name))]


def _mask_values(text: str, found_values: dict[str, str], *, is_code: bool, is_command: bool) -> str:
    def mask_password(match: re.Match[str], group: int) -> str:
        found_values.setdefault(match[group], "password")
        start, end = match.span(group)
        return f"{match.string[match.start() : start]}[masked password]{match.string[end : match.end()]}"

    if not (is_code or is_command):
        text = _mask_whole_values(text, found_values)
    for value, name in found_values.items() if is_code else ():
        text = re.sub(f"""(?<=["']){re.escape(value)}(?=["'])""", f"[masked {name}]", text)
    text = _URL_PASSWORD.sub(partial(mask_password, group=1), text)
    text = _ACL_RULES.sub(lambda rules: _ACL_PASSWORD.sub(partial(mask_password, group=0), rules[0]), text)
    text = _mask_named_values(text, found_values, is_code=is_code)
    return _OTHER_PASSWORD.sub(partial(mask_password, group=2), text)


def _mask_named_values(text: str, found_values: dict[str, str], *, is_code: bool) -> str:
    for prefix in (_ASSIGNMENT,) if is_code else (_ASSIGNMENT, _DIRECTIVE):
        parts, position = [], 0
        for setting in re.finditer(prefix, text):
            name = setting["name"].lstrip("-")
            # In ["password=", "user=me"], the quote after the name ends a string.
            is_empty = text[max(0, setting.start() - 1) : setting.end() + 2] in (f'"{name}=",', f'"{name}="]')
            is_secret = is_secret_setting(name) and not is_empty
            found = _VALUE.match(text, setting.end()) if is_secret and setting.start() >= position else None
            if found and (found["quote"] or not is_code) and not _NO_SECRET.match(found["value"]):
                parts += [text[position : found.start("value")], f"[masked {name}]"]
                position, found_values[found["value"]] = found.end(), name
        text = "".join(parts) + text[position:]
    return text


def secret_parameters(stored_options: Mapping[str, Any], given: Iterable[str]) -> list[str]:
    """Returns those of the `given` NAME=VALUE settings that the stored options have only in masked form."""
    names = {each.partition("=")[0] for each in map(str, stored_options.get("param") or ()) if has_mask(each)}
    return [each for each in given if each.partition("=")[0] in names]


def has_mask(text: str) -> bool:
    return _MASK.search(text) is not None


def _is_harmless(value: str) -> bool:
    """Returns True for a switch or a path, which may be one in a container."""
    is_path = _PATH.fullmatch(value) or (os.path.isabs(value) and os.path.exists(value))
    return bool(is_path) or value.lower() in ("enabled", "disabled")


def _encodings(value: str) -> list[bytes]:
    """Returns a value as it is and in both alphabets of Base64. escapes.py finds the other forms."""
    raw = _encode(value)
    parts = [] if _ORDINARY.fullmatch(raw) else _base64_parts(raw)
    return [raw, *parts, *(part.replace(b"+", b"-").replace(b"/", b"_") for part in parts)]


def _base64_parts(raw: bytes) -> list[bytes]:
    """Base64 encodes three bytes at a time, so a value within a longer text, such as USER:PASSWORD, has three forms."""
    aligned = (raw[skipped:] for skipped in range(3))
    parts = (base64.b64encode(each[: len(each) // 3 * 3]) for each in aligned)
    return [base64.b64encode(raw), *parts]


def _label(name: str) -> str:
    return re.sub(r"[^\w.-]", "_", name, flags=re.ASCII)


def _encode(text: str) -> bytes:
    return text.encode("utf-8", "surrogatepass")


@cache
def known_secrets() -> Secrets:
    """Returns the secrets of this process, which start as those in its environment."""
    secrets = Secrets()
    secrets.add_variables(os.environ)
    return secrets


def mask(text: AnyStr, *, foreign: bool = False) -> AnyStr:
    return known_secrets().mask(text, foreign=foreign)
