"""`--nemesis explore`, which looks for bugs in any system without being told where they are.

An *episode* is a round whose steps are drawn at random. A *sweep* tries every candidate, such as every crash point,
before it repeats any, and continues across the runs of a store. A *pair* is an operator's action under a condition.

    episodes    draws the steps of each round
    sweep       chooses the crash point at which the next episode aims
    requests    chooses the request to a helper at which the next episode aims
    actions     chooses the operator's action that the next episode interrupts
    conditions  defines what an episode can have besides its faults, such as slow links
    pairs       chooses the action and the condition of the next episode that has no other fault
    failover    decides whether it is worth waiting for the cluster while a minority is absent
    contexts    tells apart the different calls that share a crash point
    memory      stores what earlier runs have tried and learned

`harness.definition.profiles` says what a seed concentrates on, and `run.rounds.exploration` supplies the episodes to a
run, round by round.
"""
