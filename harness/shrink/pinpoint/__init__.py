"""`raftstorm pinpoint`: finds when a simulated failure became likely. Start reading at measurement.py."""
