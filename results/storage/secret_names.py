"""Tells from the name of a variable or a setting whether its value is a secret.

A name needs a word for a secret, and must not end in a word that describes one, as TOKEN_FILE and TOKEN_TTL do. Some
words, such as KEY, often mean something else. They count only at the end, or before a variant, as in STRIPE_KEY_LIVE.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

VARIANT: Final = r"(?:_?\d+|_(?:PROD|PRODUCTION|LIVE|STAGING|STAGE|DEV|TEST|QA|CI|OLD|NEW|V\d+|B64|BASE64|HEX|DATA))"
_KINDS_OF_KEY: Final = "API|ACCESS|PRIVATE|MASTER|ROOT|ADMIN|AUTH|APP|ENCRYPT|ENCRYPTION|SIGNING|LICENSE|UNSEAL|SHARED"
_CERTAIN: Final = re.compile(
    rf"""PASSWORD | PASSWD | PASSPHRASE | SECRET | CREDENTIAL
       | (?: TOKEN | APIKEY | (?:^|_)(?:{_KINDS_OF_KEY})_?KEY | (?:^|_)CREDS
           | (?<=.)(?<!BY)(?<!COM)(?<!ASK)(?<!SUR)(?<!OVER)(?<!MULTI)PASS | (?<=.)(?<!^OLD)PWD?
         ) \d* (?:_|$)""",
    re.VERBOSE,
)
_AT_THE_END: Final = re.compile(rf"(?:COOKIE|_KEY|_AUTH|^PASS){VARIANT}*$|^KEY(?:_?\d+)?$")
_DESCRIBING: Final = re.compile(
    r"""_(?: FILE | PATH | DIR | NAME | USER | USERNAME | HOST | PORT | ENABLED? | DISABLED? | REQUIRED
           | TYPE | MODE | METHOD | FORMAT | ALGORITHM | ENCRYPTION | POLICY | PROVIDER | BACKEND | PREFIX | HEADER
           | ISSUER | AUDIENCE | SCOPES? | ENDPOINT | THROUGH | LIMIT | RATE
           | TTL | TIMEOUT | INTERVAL | EXPIRY | EXPIRATION | LIFETIME | SECONDS | MS | SIZE | LENGTH | COUNT
         )$
       | (?<!TOKEN)(?<!SECRET)_ID$  # Vault's tokens and secrets are called ids
       | (?:TOKEN|KEY)_UR[LI]$ | (?:PUBLIC|CACHE)_KEY(?:_|$)""",
    re.VERBOSE,
)


@lru_cache(maxsize=4096)
def looks_secret(name: str) -> bool:
    separated = re.sub(r"[.-]", "_", name)
    words = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", separated).upper()
    # lockKey is no secret, so only a separator sets off the words that count at the end.
    has_word = _CERTAIN.search(words) or _CERTAIN.search(separated.upper()) or _AT_THE_END.search(separated.upper())
    return bool(has_word) and not _DESCRIBING.search(words)
