"""The steps of a run on real nodes: deploying a cluster, watching its servers, and collecting evidence."""
