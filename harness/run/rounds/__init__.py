"""What differs between the kinds of test. `run.phases` has the loop over the rounds, which is the same for all.

    source       `RoundSource`, the interface that the loop uses
    timed        the source for random faults and schedules, which are one round
    scripted     the source for rounds that play the steps of a script
    first_start  the sources for crashes in the first start of a cluster

The last two take their scripts from a `ScriptSource`, which serves all clusters of a run:

    scripts      that interface
    scenario     the user's steps
    exploration  the episodes of `--nemesis explore`, with these parts:
      points       the crash point at which an episode aims; `retries` has the points that have failed before
      pairs        the episodes that call an operator's action under a condition
      conditions   the conditions of all other episodes
      failover     whether an episode waits for a failover
    substitutes  extra scripts, after a round has missed the recorded context of a crash point
    player       plays one script while the clients work
"""
