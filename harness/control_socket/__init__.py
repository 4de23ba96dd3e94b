"""The control socket of a run in progress, which `raftstorm do`, `live`, `serve` and the pytest fixture use."""
