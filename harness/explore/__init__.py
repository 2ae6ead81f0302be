"""`--nemesis explore`: look for bugs in any system, without being told where they are.

    episodes    the steps of a round, drawn for each round
    sweep       the crash point at which the next episode aims
    actions     the operator's action that the next episode interrupts
    contexts    the different calls that share a crash point
    memory      the points that earlier runs have tried

`harness.definition.profiles` says what a seed concentrates on, and `run.rounds.exploration` supplies the episodes to a
run, round by round.
"""
