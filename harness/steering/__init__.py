"""Interactive commands, such as `kill leader`, that control a run in progress."""
