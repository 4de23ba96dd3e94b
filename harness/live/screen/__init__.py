"""The terminal interface of `raftstorm live`, an ordinary client of the control socket.

Import it only when there is a terminal, since Textual is slow to load.
"""
