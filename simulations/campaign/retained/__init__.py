"""The campaign for retained events. They live outside the core, so it runs whole clusters with files.

`rounds` draws what happens to a `fleet`, and `model` judges the result by the rules E9 to E13.
"""
