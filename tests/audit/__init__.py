"""An independent check of what raftstorm says about a run. It imports nothing from raftstorm."""
