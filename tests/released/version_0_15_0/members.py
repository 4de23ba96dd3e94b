"""The textbook server with changes of its members, in virtual time."""
from tests.harness.scenarios.member_textbook import SYSTEM
