"""The terminal interface of `raftstorm live`, and the run in the background that it controls."""
