"""The textbook server in virtual time."""
from tests.harness.scenarios.virtual_textbook import SYSTEM
