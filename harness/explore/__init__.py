"""`--nemesis explore`: look for bugs in any system, without being told where they are.

    profiles    what a seed concentrates on, and what each profile needs
    episodes    the steps of a round, drawn for each round
    sweep       the crash point at which the next episode aims
    memory      the points that earlier runs have tried

`harness.test` applies a profile to a test, and `harness.run.exploration` plays its episodes.
"""
