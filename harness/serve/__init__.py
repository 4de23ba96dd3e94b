"""The web interface of `raftstorm serve`.

server.py listens, access_control.py checks each request routes it to a page module, and
run_store.py reads the results.
Pages are rendered from the result directories on request. The server writes only comments and the run index. Links are
relative, so a reverse proxy can mount the site under any path.
"""
