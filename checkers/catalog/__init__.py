"""The models that a history can be checked against, built-in or the user's, and preparing a history for them."""
