"""Tells from the name of a variable or a setting whether its value is a secret.

A *plain* name has a word such as PASSWORD anywhere, or ends in one such as TOKEN. It is a secret unless it ends in
one of a few words such as _FILE, because a SECRET_HEADER or a SECRET_ENDPOINT may well be secret itself.

Any other name needs a word for a secret too, and must not end in any word that describes one, as TOKEN_TTL does. Some
words, such as KEY, often mean something else. They count only at the end, or before a variant, as in STRIPE_KEY_LIVE.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

VARIANT: Final = r"(?:_?\d+|_(?:PROD|PRODUCTION|LIVE|STAGING|STAGE|DEV|TEST|QA|CI|OLD|NEW|V\d+|B64|BASE64|HEX|DATA))"
_KINDS_OF_KEY: Final = "API|ACCESS|PRIVATE|MASTER|ROOT|ADMIN|AUTH|APP|ENCRYPT|ENCRYPTION|SIGNING|LICENSE|UNSEAL|SHARED"
_PLAIN: Final = re.compile(
    r"""PASSWORD | PASSWD | PASSPHRASE | SECRET | CREDENTIAL
       | (?: TOKEN | APIKEY | COOKIE | [_.-](?:PASS|PWD?|KEY|AUTH) | ^PASS | ^KEY ) (?:_?\d+)? $""",
    re.VERBOSE | re.IGNORECASE,
)
_PUBLIC: Final = re.compile(r"_(?:FILE|PATH|DIR|NAME|ID|USER|ENABLED)$|(?:PUBLIC|CACHE)_KEY$", re.IGNORECASE)
_CERTAIN: Final = re.compile(
    rf"""PASSWORD | PASSWD | PASSPHRASE | SECRET | CREDENTIAL
       | (?: TOKENS? | APIKEYS? | (?:^|_)(?:{_KINDS_OF_KEY})_?KEYS? | (?:^|_)CREDS
           | (?<=.)(?<!BY)(?<!COM)(?<!ASK)(?<!SUR)(?<!OVER)(?<!MULTI)PASS | (?<=.)(?<!^OLD)PWD?
         ) \d* (?:_|$)""",
    re.VERBOSE,
)
_AT_THE_END: Final = re.compile(rf"(?:COOKIES?|_KEYS?|_AUTH|^PASS){VARIANT}*$|^KEY(?:_?\d+)?$")
_DESCRIBING: Final = re.compile(
    r"""_(?: FILE | PATH | DIR | NAME | USER | USERNAME | HOST | PORT | ENABLED? | DISABLED? | REQUIRED
           | TYPE | MODE | METHOD | FORMAT | ALGORITHM | ENCRYPTION | POLICY | PROVIDER | BACKEND | PREFIX | HEADER
           | ISSUER | AUDIENCE | SCOPES? | ENDPOINT | THROUGH | LIMIT | RATE
           | TTL | TIMEOUT | INTERVAL | EXPIRY | EXPIRATION | LIFETIME | SECONDS | MS | SIZE | LENGTH | COUNT
         )$
       | (?<!TOKEN)(?<!SECRET)_ID$  # Vault's tokens and secrets are called ids
       | (?:TOKEN|KEY)S?_UR[LI]$ | (?:PUBLIC|CACHE)_KEYS?(?:_|$) | AUTHORIZED_KEYS
       | (?:^|_)(?:NUM|MAX|MIN|TOTAL|INITIAL)_(?:\w*_)?(?:TOKEN|KEY)S$ | (?:TOKEN|KEY)S_PER_  # these are counts""",
    re.VERBOSE,
)


@lru_cache(maxsize=4096)
def looks_secret(name: str) -> bool:
    if _PLAIN.search(name) and not _PUBLIC.search(name):
        return True
    separated = re.sub(r"[.-]", "_", name)
    words = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", separated).upper()
    # lockKey is no secret, so only a separator sets off the words that count at the end.
    has_word = _CERTAIN.search(words) or _CERTAIN.search(separated.upper()) or _AT_THE_END.search(separated.upper())
    return bool(has_word) and not _DESCRIBING.search(words)


def is_plural(name: str) -> bool:
    """Returns True if the value may be a list of secrets, each of which can appear alone."""
    return re.search("(?:KEY|TOKEN|SECRET|PASSWORD)S", name, re.IGNORECASE) is not None
