"""The commands of `splitbrain`, each in a module or a folder.

`harness.cli` lists the commands, and `console` has what they share.
"""
