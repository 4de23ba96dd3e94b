"""The operations of a history: as objects and as columns, their values, their order, and splitting them by key."""
