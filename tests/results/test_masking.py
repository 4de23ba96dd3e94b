"""Which values are secrets, and where they are masked."""

from __future__ import annotations

import base64
import html
import json
from urllib.parse import quote, quote_plus

import pytest

from raftstorm.harness.plugins import system_loader
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import Secrets
from tests.sampling import sizes
from tests.seeded_random import check_seeds


def secrets_of(**variables):
    secrets = Secrets()
    secrets.add_variables(variables)
    return secrets


@pytest.mark.parametrize(
    ("name", "value", "text", "everywhere", "in_logs"),
    [
        ("DB_PW", "made-up-1", "is made-up-1.", "is [masked DB_PW].", "is [masked DB_PW]."),
        ("GH_TOKEN", 'a"b c/12', r"a\"b c/12 a%22b%20c%2F12", "[masked GH_TOKEN] [masked GH_TOKEN]", None),
        ("URL", "db://me:made-up-1@db", "me:made-up-1@", "me:[masked URL.password]@", None),
        ("PASSWORD", "history", '{"history": 1}', '{"history": 1}', '{"[masked PASSWORD]": 1}'),
        ("PASSWORD", "12345678", "912345678", "912345678", "9[masked PASSWORD]"),
        ("PASSWORD", "short", "short", "short", None),
        ("PASSWORD_FILE", "made-up-1", "made-up-1", "made-up-1", None),
        ("CACHE_KEY", "made-up-1", "made-up-1", "made-up-1", None),
        ("PWD", "made-up-1", "made-up-1", "made-up-1", None),
    ],
)
def test_masking(name, value, text, everywhere, in_logs):
    secrets = secrets_of(**{name: value})
    assert secrets.mask(text) == everywhere
    assert secrets.mask(text.encode(), foreign=True) == (in_logs or everywhere).encode()


def go_json(text):
    escaped = json.dumps(text, ensure_ascii=False)[1:-1]
    return escaped.replace("&", r"\u0026").replace("<", r"\u003c").replace(">", r"\u003e")


ENCODERS = [
    go_json,
    lambda text: json.dumps(text)[1:-1].replace("/", r"\/"),  # PHP
    lambda text: repr(text.encode())[2:-1],
    lambda text: repr(text)[1:-1],
    quote,
    quote_plus,
    html.escape,
    lambda text: text.replace("'", "''"),
    lambda text: text.replace("'", "'\\''"),
]
CHARACTER_ENCODERS = [
    lambda character: character.replace("\\", "\\\\"),  # whatever writes escapes with a backslash also escapes it
    lambda character: "".join(f"%{byte:02x}" for byte in character.encode()),
    lambda character: "".join(f"\\x{byte:02X}" for byte in character.encode()),
    lambda character: "".join(f"\\{byte:03o}" for byte in character.encode()),
    lambda character: f"\\u{{{ord(character):x}}}",
    lambda character: f"&#{ord(character)};",
    lambda character: f"&#x{ord(character):X};",
    lambda character: json.dumps(character)[1:-1],
    lambda character: html.escape(character).replace("\\", "&bsol;"),
]


def made_up_password(rng):
    return "M" + "".join(rng.choices("abnuxZ0147&/<>%+ '\"\\$#;é😀", k=rng.randint(8, 16))) + "Z"


def assert_masked(password, text):
    masked = secrets_of(DB_PASSWORD=password).mask(f"a log\nwith: {text} (here)\n")
    assert masked == "a log\nwith: [masked DB_PASSWORD] (here)\n", password


@sizes("seeds", 300, slow=50_000)
def test_nested_encodings(seeds):
    def check(rng):
        text = password = made_up_password(rng)
        for encode in rng.choices(ENCODERS, k=rng.randint(1, 2)):
            text = encode(text)
        assert_masked(password, text)

    check_seeds(seeds, check)


@sizes("seeds", 300, slow=50_000)
def test_each_character_has_its_own_encoding(seeds):
    def check(rng):
        password = made_up_password(rng)
        assert_masked(password, "".join(rng.choice(CHARACTER_ENCODERS)(character) for character in password))

    check_seeds(seeds, check)


@pytest.mark.parametrize("password", ['made-up-1"', "made-up-1\\", '"made-up-1', "\\made-up-1"])
def test_json_stays_valid(password):
    masked = secrets_of(TOKEN=password).mask(json.dumps({"a": password, "b": ""}))
    assert json.loads(masked) == {"a": "[masked TOKEN]", "b": ""}


def test_base64_may_be_escaped_too():
    encoded = base64.b64encode(b"made-up-???>>>1").decode()
    texts = [encoded.replace("/", r"\/"), quote(encoded, safe=""), encoded.replace("/", "_").replace("+", "-")]
    assert {secrets_of(TOKEN="made-up-???>>>1").mask(text) for text in texts} == {"[masked TOKEN]"}


def test_a_long_log_is_masked_throughout():
    log = "".join(f"line {number}: {'made-up%261' if number % 997 == 0 else 'a%20b'}\n" for number in range(10_000))
    assert secrets_of(TOKEN="made-up&1").mask(log) == log.replace("made-up%261", "[masked TOKEN]")


def test_other_escaped_text_stays():
    text = r"made-up\u0026\x41 made%2Dup%262 &amp; 1+1"
    assert secrets_of(TOKEN="made-up&1").mask(text) == text


SECRET_NAMES = """VAULT_DEV_ROOT_TOKEN_ID VAULT_SECRET_ID API_KEY_PROD DBPASS DBPWD ROOTPW DB_PASS_OLD GITHUB_TOKEN_CI
    STRIPE_KEY_LIVE ACCESSKEY apiKeyProd dbPass MASTER_KEY_EU CONSUL_HTTP_TOKEN_2 ERLANG_COOKIE PGPASSWORD KEY_1
    SECRET_HEADER SECRET_ENCRYPTION SECRET_KEY_ENCRYPTION SECRET_ENDPOINT PASSWORD_HOST PASSWORD_ENCRYPTION SECRET_PORT
    password-file API_KEYS API_TOKENS apiKeys UNSEAL_KEYS_B64 STRIPE_KEYS"""
OTHER_NAMES = """AWS_ACCESS_KEY_ID TOKEN_TTL TOKEN_URL API_KEY_FILE API_KEY_HEADER OLDPWD BYPASS GIT_ASKPASS
    SSH_AUTH_SOCK POSTGRES_HOST_AUTH_METHOD KEY_SERIALIZER MONKEY lockKey NUM_TOKENS MAX_OUTPUT_TOKENS keys
    PASSWORD_FILE API_KEYS_FILE PUBLIC_KEYS SSH_AUTHORIZED_KEYS"""


def test_which_names_are_secret():
    names = [*SECRET_NAMES.split(), *OTHER_NAMES.split()]
    masked = [name for name in names if secrets_of(**{name: "made-up-1"}).mask("made-up-1") != "made-up-1"]
    assert masked == SECRET_NAMES.split()


@pytest.mark.parametrize("value", ["made-up-key-1,made-up-key-2", '["made-up-key-1", "made-up-key-2"]'])
def test_each_key_of_a_list_is_masked(value):
    assert secrets_of(API_KEYS=value).mask("refused made-up-key-2") == "refused [masked API_KEYS]"


@pytest.mark.parametrize("value", ["/run/secrets/db", "./certs/db.key", "disabled", "false", "8200"])
def test_harmless_values_stay(value):
    assert secrets_of(API_KEY_PROD=value).mask(f"is {value}", foreign=True) == f"is {value}"


def test_a_word_of_the_compose_file_stays_in_the_logs():
    secrets = secrets_of(PASSWORD="postgres", TOKEN="made-up-1")
    secrets.declare_public("image: postgres made-up-1")
    assert secrets.mask("postgres made-up-1", foreign=True) == "postgres [masked TOKEN]"


def test_packets_keep_their_length():
    assert secrets_of(TOKEN="made-up-1").mask(b"\xffmade-up-1", keep_length=True) == b"\xff*********"


def test_a_stored_option_gets_todays_secret():
    assert secrets_of(TOKEN="made-up-2").reveal("token=[masked TOKEN]") == "token=made-up-2"
    with pytest.raises(StoreError, match="set TOKEN in the environment"):
        secrets_of().reveal("token=[masked TOKEN]")


def test_the_secrets_in_a_client_are_masked_but_not_its_keys(tmp_path, monkeypatch):
    secrets = Secrets()
    monkeypatch.setattr(system_loader, "known_secrets", lambda: secrets)
    (tmp_path / "client.py").write_text('TOKEN = "made-up-1"\nAPI_KEY = "made-up-2"\nLOCK_KEY = "locks/orders-1"\n')
    system_loader.execute_file("client_with_secrets", tmp_path / "client.py")
    assert secrets.mask("made-up-1 made-up-2 locks/orders-1") == "[masked TOKEN] [masked API_KEY] locks/orders-1"
