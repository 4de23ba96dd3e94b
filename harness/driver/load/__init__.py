"""The clients' load: which operations are sent, and how they are executed. Start reading at interpreter.py."""
