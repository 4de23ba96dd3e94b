"""Which values are secrets, and where they are masked."""

from __future__ import annotations

import pytest

from raftstorm.harness.plugins import system_loader
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import Secrets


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
