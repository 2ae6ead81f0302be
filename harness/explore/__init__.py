"""`--nemesis explore`: look for bugs in any system, without being told where they are.

    profiles    what a seed concentrates on, and what each profile needs
    plan        the test that the profile of a seed makes of the user's
    episodes    the steps of a round, drawn for each round
    sweep       the crash point at which the next episode aims
    memory      the points that earlier runs have tried

`harness.run.exploration` gives the episodes to the session, round by round.
"""
