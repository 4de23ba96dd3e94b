"""Our scenarios, with a module for each family. They import only `raftstorm.scenarios`, so users can copy them.

Most of them split a leader's followers into two `halves`. The leader has a bare majority with either half, and so has
any node of one half with the other half. That makes the same steps work for three, five and seven nodes.
"""
