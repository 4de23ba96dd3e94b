"""Ready-made clients for common protocols. They use only `raftstorm.client`, as a user's own client does."""
