"""Run options, their validation, and the plan that is built from them."""
