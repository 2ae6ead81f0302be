"""The rounds of each kind of test.

Every test is a series of *rounds*. In a round, clients work while faults are injected, the faults are healed, and the
cluster must recover. One loop in `run.phases` does that for all kinds of test, and a `RoundSource` supplies what
differs:

    source       `RoundSource`, the interface that the loop uses
    timed        `TimedRound`, for random faults or a schedule: one round, until the time limit
    scripted     `ScriptedRounds`, for a scenario or the episodes of `explore`: short rounds on new keys, until a round
                 fails or the time is over
    first_start  `UndisturbedStart` and `CrashedStart`, for crashes in the first start: a cluster without such a crash,
                 and then a new cluster for each crash

`CrashedStart` injects its crash while the cluster forms. In its round, clients only work briefly without faults.

A source also lists the steps that follow the check of recovery. Most steps are methods of `FinalPhase`, and do nothing
if the test has no need for them. The main steps are:

    source         after each round             after the last round
    TimedRound     nothing                      restart once more, or read every node's copy; read all keys; watch for
                                                late exits; run the adapter's checks
    other sources  run the adapter's checks;    read the keys of all rounds, or every node's copy; watch for late exits
                   check the history so far

A *script* is the list of steps of one round. The sources in `scripted` and `first_start` take their scripts from a
`ScriptSource`, which serves all clusters of a run:

    scripts      the interface `ScriptSource`
    scenario     supplies the user's steps
    exploration  supplies the episodes of `--nemesis explore`, with the help of four modules:
      points       chooses the crash point at which an episode aims; `retries` has the points that have failed before
      pairs        supplies the episodes that call an operator's action under a condition
      conditions   chooses the conditions of all other episodes
      failover     decides whether an episode waits for a failover
    substitutes  supplies extra scripts after a round has missed the recorded context of a crash point
    player       plays one script while the clients work
"""
